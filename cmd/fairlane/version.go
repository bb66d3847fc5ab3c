package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// version is the tag that this binary was built from, or else the next one. The revision stands beside it.
var version = released("0.1.0-dev")

// tag doesn't match what Go says of a commit between tags, which ends in a time and a hash.
var tag = regexp.MustCompile(`^v(\d+\.\d+\.\d+(-[a-z]+\.?\d*)?)$`)

func released(next string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		if match := tag.FindStringSubmatch(info.Main.Version); match != nil {
			return match[1]
		}
	}
	return next
}

func newVersionCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of this binary", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if a.output == outputJSON {
				text, err := json.MarshalIndent(map[string]string{
					"version": version, "revision": revision(), "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
				}, "", "  ")
				if err != nil {
					return err
				}
				_, err = fmt.Fprintf(a.out, "%s\n", text)
				return err
			}
			_, err := fmt.Fprintf(a.out, "fairlane %s %s %s/%s %s\n", version, revision(), runtime.GOOS, runtime.GOARCH, runtime.Version())
			return err
		},
	}
}

// addVersionFlag makes "fairlane --version" print what "fairlane version" prints.
func addVersionFlag(a *app, root *cobra.Command) {
	asked := root.Flags().Bool("version", false, "print the version and exit")
	otherwise := root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if *asked && len(args) == 0 {
			return newVersionCmd(a).RunE(cmd, args)
		}
		return otherwise(cmd, args)
	}
}

// revision is the commit that the build recorded, or "unknown" when it recorded none.
func revision() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	found, dirty := "unknown", ""
	if info.Main.Sum != "" { // go install records the module version instead of the commit
		found = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			found = s.Value[:min(12, len(s.Value))]
		case "vcs.modified":
			if s.Value == "true" {
				dirty = "+changes"
			}
		}
	}
	return found + dirty
}
