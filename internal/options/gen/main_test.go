package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	for path, want := range outputs() {
		got, err := os.ReadFile(filepath.Join("../../..", path))
		if err != nil || string(got) != want {
			t.Errorf("%s is not what the option table generates (%v); run go run ./internal/options/gen", path, err)
		}
	}
}
