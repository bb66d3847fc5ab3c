package rows

import (
	"os"
	"regexp"
	"strings"
	"unicode"
)

// sampleRows is how many rows are compared with a guessed header.
const sampleRows = 20

var (
	// nameWord matches a column name that ends in a usual word, such as user_id, file.name or sha256.
	nameWord = regexp.MustCompile(`(?i)(^|[^a-z0-9])(id|uuid|sku|key|ref|name|user|e?mail|path|file|filename|dir|src|ur[il]|link|host|ip|site|domain|` +
		`prompt|text|body|title|type|code|date|slug|tag|city|image|hash|value|sha\d+|crc\d+|base\d+)s?$`)
	pathStart = regexp.MustCompile(`^(\.{1,2}|~|[A-Za-z]:)?[/\\]|^\.{1,2}$`)
	// ending matches the extension of a file, or the last label of a host.
	ending = regexp.MustCompile(`\.\pL[\pL\d]*$`)
	digits = regexp.MustCompile(`\d+`)
	// serial matches a name with a number that is more than a column's count, as col1 is.
	serial = regexp.MustCompile(`\d.`)
)

// resembles reports whether a column's name is so much like one of its values that the input has no header.
func resembles(name, value string) bool {
	if digits.ReplaceAllString(name, "0") == digits.ReplaceAllString(value, "0") || // web1, web2
		pathStart.MatchString(name) && pathStart.MatchString(value) || sharesPrefix(name, value, `/\`) ||
		strings.HasPrefix(value, name+"/") && exists(name) { // the output of find
		return true
	}
	end := ending.FindString(name)
	isHash := len(name) >= 16 && len(name) == len(value) && len(digits.FindAllString(name, 3)) == 3
	return isHash || end != "" && strings.EqualFold(end, ending.FindString(value)) && !nameWord.MatchString(name)
}

// resemblesInList is resembles for an input of one column, which often has no header and so needs less evidence.
func resemblesInList(name, value string) bool {
	if exists(name) && exists(value) {
		return true
	}
	if nameWord.MatchString(name) {
		return false
	}
	end := ending.FindString(name)
	isFile := end != "" && len(end) <= len(".jpeg") && ending.MatchString(value) && !strings.ContainsAny(value, "@ ")
	isHost := sharesPrefix(name, value, "-") && digits.MatchString(name) == digits.MatchString(value)
	isToken := sharesPrefix(name, value, "_:") && len(name) >= 16 && len(name) == len(value) && name != strings.ToLower(name)
	isID := serial.MatchString(name) && digits.MatchString(value) && punctuation(name) == punctuation(value) &&
		(len(name) == len(value) || strings.ContainsFunc(value, unicode.IsLetter) && max(len(name), len(value)) <= 2*min(len(name), len(value)))
	return isFile || isHost || isToken || isID
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// sharesPrefix reports whether both texts are equal up to the name's first separator.
func sharesPrefix(name, value, separators string) bool {
	i := strings.IndexAny(name, separators)
	return i > 0 && strings.HasPrefix(value, name[:i+1])
}

func punctuation(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return -1
		}
		return r
	}, text)
}

// checkHeader compares a guessed header with one of the first rows.
func (t *table) checkHeader(cells []string) error {
	for i, name := range t.names {
		value := trim(cells[i])
		if name == "" || value == "" || name == value {
			continue
		}
		likely := len(t.names) == 1 && resemblesInList(name, value)
		if resembles(name, value) || likely && !t.options.isTable() {
			return errorAt(t.headerLine, "%.60q looks like a value, as %.60q below it is, not like a column name: %s", name, value, headerRemedy(len(t.names)))
		}
		t.mayBeList = t.mayBeList || likely
	}
	return nil
}

// isTable reports whether the file's name or a flag says that the input has a header.
func (o Options) isTable() bool {
	return o.Format != "" || o.describesTable() || len(o.Fields) > 0 || len(o.Types) > 0 || o.extension() == ".csv" || o.extension() == ".tsv"
}

func headerRemedy(columns int) string {
	if columns == 1 {
		return "pass --format lines for one value per line, --columns to name that value, or --header-line with the line of the header"
	}
	return "pass --header-line with the line of the header, or --columns if there is none"
}

// warnOfList warns where nothing tells a header from the first entry of a list, as with "ana", "ben".
func (t *table) warnOfList() {
	if o := t.options; t.mayBeList || len(t.names) == 1 && !o.isTable() && !nameWord.MatchString(t.names[0]) {
		o.warn("line %d: %.60q is taken as the column name, and is not a job. If the input has no header, pass --format lines; --header-line %d turns off this warning",
			t.headerLine, t.names[0], t.headerLine)
	}
}
