// Package apikey finds the API key that a program shows, and sends it.
package apikey

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

const (
	// Variable holds a key, FileVariable the path of a file with one.
	Variable     = "FAIRLANE_API_KEY"
	FileVariable = "FAIRLANE_API_KEY_FILE"
)

var form = regexp.MustCompile(`\bflk_[0-9A-Za-z]{43}\b`)

// errForm never repeats the text: it may be a key that was cut off.
var errForm = errors.New("expected one API key: flk_ followed by 43 letters and digits. An admin can create one with fairlane key create")

// Parse finds the key in a text, which may be quoted or a line such as FAIRLANE_API_KEY=flk_... No error repeats the text.
func Parse(text string) (string, error) {
	found := form.FindAllString(text, 2)
	if len(found) != 1 {
		return "", errForm
	}
	return found[0], nil
}

// ReadFile finds the key in a file, as editors and secret stores write it.
func ReadFile(path string) (string, error) {
	if form.MatchString(path) { // the error for a missing file would show the key
		return "", errors.New("the value contains an API key instead of a path; set " + Variable + " instead")
	}
	text, err := textfile.ReadASCII(path)
	if err != nil {
		return "", err
	}
	key, err := Parse(string(text))
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return key, nil
}

// userWithKey of an address.
var userWithKey = regexp.MustCompile(`[^/@,;\s"']*flk_[0-9A-Za-z]{43}:?@`)

// WithoutKeys gives an environment, NAME=VALUE each, without the variables of keys and without keys in addresses.
func WithoutKeys(env []string) []string {
	out := make([]string, 0, len(env))
	for _, variable := range env {
		if name, _, _ := strings.Cut(variable, "="); name != Variable && name != FileVariable {
			out = append(out, userWithKey.ReplaceAllString(variable, ""))
		}
	}
	return out
}

// CutAddress takes the key out of an address such as http://key:SECRET@host:7171. Empty: it has none.
func CutAddress(address string) (bare, key string) {
	begin, rest, isURL := strings.Cut(address, "://")
	if isURL {
		begin += "://"
	} else {
		begin, rest = "", address
	}
	authority, _, _ := strings.Cut(rest, "/")
	at := strings.LastIndexByte(authority, '@')
	if at < 0 {
		return address, ""
	}
	key, err := Parse(rest[:at])
	if err != nil {
		return address, "" // a user of a proxy
	}
	return begin + rest[at+1:], key
}
