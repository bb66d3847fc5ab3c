// Command gen copies buildinfo.Version into the files that cannot import it. Run it from the root
// of the repository, or through make generate.
package main

import (
	"fmt"
	"os"
	"regexp"

	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
)

const npmVersion = `"name": "@fairlane/client",\s+"version": "`

// copies maps each file to a pattern for the text that precedes the version.
var copies = map[string]string{
	"deploy/helm/fairlane/Chart.yaml": `^version: |^appVersion: "`,
	"docs/install.md":                 `fairlane[-: ]|fairlane-client-|fairlane[-_]server-(?:[A-Za-z]+-[A-Za-z0-9]+-)?`,
	"package.json":                    npmVersion,
	"sdk/js/package-lock.json":        npmVersion,
	"sdk/js/package.json":             npmVersion,
	"sdk/python/fairlane/__init__.py": `^__version__ = "`,
	"sdk/python/pyproject.toml":       `fairlane-server==`,
}

func main() {
	for path := range copies {
		text, err := withVersion(path, buildinfo.Version)
		if err == nil {
			err = os.WriteFile(path, text, 0o644)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
}

// withVersion returns the content that one of the copies has in the given version.
func withVersion(path, version string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%w; run this command from the root of the repository", err)
	}
	pattern := regexp.MustCompile(`(?m)(` + copies[path] + `)\d+\.\d+\.\d+`)
	if !pattern.Match(text) {
		return nil, fmt.Errorf("%s has no version; update its pattern in internal/buildinfo/gen", path)
	}
	return pattern.ReplaceAll(text, []byte("${1}"+version)), nil
}
