package main

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
)

func TestEveryPartHasTheVersion(t *testing.T) {
	t.Chdir("../../..")
	if !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(buildinfo.Version) {
		t.Fatalf("%q is not MAJOR.MINOR.PATCH; pip, npm and dpkg each spell a suffix differently", buildinfo.Version)
	}
	for path := range copies {
		want, err := withVersion(path, buildinfo.Version)
		if got, _ := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s does not have version %s (%v); run make generate", path, buildinfo.Version, err)
		}
		// In npm's files, a dependency can have the same version.
		next, _ := withVersion(path, "99.0.0")
		if !strings.HasSuffix(path, ".json") && bytes.Contains(next, []byte(buildinfo.Version)) {
			t.Errorf("the next release would leave %s in %s", buildinfo.Version, path)
		}
	}
}
