package main

import (
	"strings"
	"testing"
)

func TestGatewayAndHTTPWorkerRejectBadFlags(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"work":                                                         "a command, or --http",
		"work --http http://127.0.0.1:1 -- cat":                        "only one",
		"work --http 127.0.0.1:1":                                      "such as http://",
		"work --http http://a:secret@127.0.0.1:1":                      "--http-api-key-file",
		"work --http http://127.0.0.1:1/v1/chat/completions":           "base URL",
		"work --http http://127.0.0.1:1 --http-api-key-file /dev/null": "the model server's key",
		"gateway --queue a/b":                                          "--queue",
		"gateway --max-run 0":                                          "at least 1s",
		"gateway --lease 1s":                                           "at least 3s",
		"gateway -e unix:admin.sock":                                   "admin socket",
		"gateway --listen-key key.pem":                                 "needs --listen-cert",
		"gateway --listen-cert missing.pem":                            "missing.pem",
	} {
		code, _, errs := cli{}.run(t, strings.Fields(line)...)
		if code != exitUsage || !strings.Contains(errs, want) || strings.Contains(errs, "secret") {
			t.Errorf("%s: status %d, %s", line, code, errs)
		}
	}
}
