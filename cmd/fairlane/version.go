package main

import (
	"encoding/json"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
)

const version = buildinfo.Version

func newVersionCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of this binary", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if a.output == outputJSON {
				text, err := json.MarshalIndent(map[string]string{
					"version": version, "revision": buildinfo.Revision(), "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
				}, "", "  ")
				if err != nil {
					return err
				}
				_, err = fmt.Fprintf(a.out, "%s\n", text)
				return err
			}
			_, err := fmt.Fprintf(a.out, "fairlane %s %s %s/%s %s\n", version, buildinfo.Revision(), runtime.GOOS, runtime.GOARCH, runtime.Version())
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
