package scenarios

// spelling is one way to give the connection settings of docs/connections.md.
//
// Names in env lack the prefix FAIRLANE_. They are added to ENDPOINTS={tls}, TLS_CA={ca.pem} and
// API_KEY={key}, and the value "-" unsets one. TestSettings defines the placeholders. {FILE|FORM}
// is the path of a copy of FILE, saved in one of fileForms.
type spelling struct {
	name    string
	env     settings
	refused string // a pattern for the error; empty: the settings work
	worker  bool   // also run the job
	except  string // programs that accept more, as the docs say
}

type settings = map[string]string

var spellings = append([]spelling{
	{name: "TLS and an API key", worker: true},
	{name: "mTLS", worker: true, env: settings{"API_KEY": "-", "TLS_CERT": "{operator.pem}", "TLS_KEY": "{operator.key}"}},
	{name: "certificate and key in one file", env: settings{"API_KEY": "-", "TLS_CERT": "{both.pem}"}},
	{name: "double quotes and CR", env: settings{"ENDPOINTS": "\"{tls}\"\r", "TLS_CA": "\"{ca.pem}\"\r", "API_KEY": "\"{key}\"\r"}},
	{name: "single quotes and blanks", env: settings{"ENDPOINTS": " '{tls}' ", "TLS_CA": "\t'{ca.pem}' ", "API_KEY": "-", "API_KEY_FILE": " '{key.txt}'\n"}},
	{name: "byte-order marks", env: settings{"ENDPOINTS": "\uFEFF{tls}", "TLS_CA": "\uFEFF{ca.pem}", "API_KEY": "\uFEFF{key}"}},
	{name: "blank values", env: settings{
		"ENDPOINTS": " ", "ENDPOINT": "{tls}", "API_KEY": `""`, "API_KEY_FILE": "{key.txt}", "TLS_CERT": "''", "TLS_KEY": "\r"}},
	{name: "empty values", env: settings{"ENDPOINTS": "", "ENDPOINT": "{plain}", "TLS_CA": "", "API_KEY_FILE": ""}},
	{name: "only separators", env: settings{"ENDPOINTS": ",", "ENDPOINT": "{tls}"}},

	{name: "commas, semicolons and blanks", env: settings{"ENDPOINTS": "{down}, {down};{down} {tls},"}},
	{name: "one address per line", env: settings{"ENDPOINTS": "{down}\r\n{tls}\n"}},
	{name: "a JSON list", env: settings{"ENDPOINTS": `["{down}", "{tls}"]`}},
	{name: "quotes around each address", env: settings{"ENDPOINTS": `"{down}",'{tls}'`}},
	{name: "a URL", env: settings{"ENDPOINTS": "<HTTPS://{tls}/>"}},
	{name: "http:// overrides the CA", env: settings{"ENDPOINTS": "http://{plain}"}},
	{name: "IPv6", env: settings{"ENDPOINTS": "[::1]:{port6}", "TLS_CA": "-"}},
	{name: "a port without a host", env: settings{"ENDPOINTS": ":{port}", "TLS_CA": "-"}},
	{name: "unix:PATH", worker: true, env: settings{"ENDPOINTS": "unix:{socket}", "API_KEY": "-"}},
	{name: "unix://PATH ignores the key", env: settings{"ENDPOINTS": "unix://{socket}", "API_KEY": "{wrong}"}},
	{name: "a long path of a socket", worker: true, env: settings{"ENDPOINTS": "{long}", "API_KEY": "-"}},

	{name: "ENDPOINTS overrides ENDPOINT", env: settings{"ENDPOINT": "{down}"}},
	{name: "API_KEY overrides API_KEY_FILE", env: settings{"API_KEY_FILE": "{dir}/missing"}},
	{name: "a key in an address overrides API_KEY", env: settings{"ENDPOINTS": "https://web:{key}@{down},{key}:@{tls}", "API_KEY": "{wrong}"}},

	{name: "no key", refused: "request has no API key", env: settings{"API_KEY": "-"}},
	{name: "a truncated key", refused: "FAIRLANE_API_KEY.*43 letters", env: settings{"API_KEY": "{half}"}},
	{name: "a key in place of its file", refused: "API key instead of a path", env: settings{"API_KEY": "-", "API_KEY_FILE": "{key}"}},
	{name: "a missing key file", refused: "no such file", env: settings{"API_KEY": "-", "API_KEY_FILE": "{dir}/missing"}},
	{name: "an endless key file", refused: "larger than", env: settings{"API_KEY": "-", "API_KEY_FILE": "/dev/zero"}},
	{name: "a key file in UTF-32", refused: "UTF-32", env: settings{"API_KEY": "-", "API_KEY_FILE": "{key.txt|UTF-32}"}},
	{name: "two keys in addresses", refused: "different API keys", except: "cli", env: settings{"ENDPOINTS": "a:{wrong}@{down},a:{key}@{tls}"}},
	{name: "a key in place of an address", refused: "host:port", env: settings{"ENDPOINTS": "{key}:a:b"}},

	{name: "no CA", refused: "requires TLS.*FAIRLANE_TLS_CA", env: settings{"TLS_CA": "-"}},
	{name: "a CA for a node without TLS", refused: "does not use TLS", env: settings{"ENDPOINTS": "{plain}"}},
	{name: "a certificate without a CA", refused: "untrusted certificate.*FAIRLANE_TLS_CA",
		env: settings{"TLS_CA": "-", "TLS_CERT": "{operator.pem}", "TLS_KEY": "{operator.key}"}},
	{name: "a missing CA file", refused: "no such file", env: settings{"TLS_CA": "{dir}/missing"}},
	{name: "a DER file", refused: "not a PEM file", env: settings{"TLS_CA": "{ca.pem|DER}"}},
	{name: "a private key in place of the CA", refused: "ca.pem", env: settings{"TLS_CA": "{operator.key}"}},
	{name: "a certificate without its key", refused: "must be set together", env: settings{"TLS_CERT": "{operator.pem}"}},
	{name: "a key without its certificate", refused: "must be set together", except: "python", env: settings{"TLS_KEY": "{operator.key}"}},
	{name: "the key of another certificate", refused: "mismatch|does not match", env: settings{"TLS_CERT": "{operator.pem}", "TLS_KEY": "{worker.key}"}},
	{name: "PEM text", refused: "instead of its content", except: "js", env: settings{"TLS_CERT": "{operator.pem}", "TLS_KEY": "{pem}"}},

	{name: "only a port", refused: "host is missing", env: settings{"ENDPOINTS": "{port}"}},
	{name: "a port out of range", refused: "1 to 65535", env: settings{"ENDPOINTS": "127.0.0.1:71710"}},
	{name: "IPv6 without brackets", refused: "in brackets", env: settings{"ENDPOINTS": "::1:{port6}"}},
	{name: "an incomplete IP address", refused: "not an IP address", except: "python js", env: settings{"ENDPOINTS": "http://127.0.1:{port}"}},
	{name: "an unexpanded variable", refused: "valid host", env: settings{"ENDPOINTS": "${HOST}:{port}"}},
	{name: "another scheme", refused: "http:// or https://", env: settings{"ENDPOINTS": "redis://{tls}"}},
	{name: "one slash", refused: "two slashes", env: settings{"ENDPOINTS": "https:/{tls}"}},
	{name: "unix: without a path", refused: "unix:PATH", env: settings{"ENDPOINTS": "unix:"}},
}, savedFiles()...)

// savedFiles returns one spelling for each readable form, with all four files saved in it.
func savedFiles() (out []spelling) {
	for _, form := range []string{"BOM and CRLF", "CR", "UTF-16", "UTF-16BE without a BOM", "Latin-1", "indented", "concatenated"} {
		saved := func(file string) string { return "{" + file + "|" + form + "}" }
		out = append(out, spelling{name: "files: " + form, env: settings{
			"API_KEY": "-", "API_KEY_FILE": saved("key.txt"), "TLS_CA": saved("ca.pem"), "TLS_CERT": saved("operator.pem"), "TLS_KEY": saved("operator.key")}})
	}
	return out
}
