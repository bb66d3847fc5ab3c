package main

import (
	"encoding/hex"
	"io"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

func newKeyGenerateCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "generate", Short: "Generate a secret without contacting a cluster", Args: cobra.NoArgs,
		Long: `Generate a random secret for an API key, without contacting a cluster. It grants nothing until you
use it with "fairlane server --initial-admin-key-file", or put its SHA-256 in the file for
"fairlane key apply". With -o json, the output includes the SHA-256.`,
		Example: "  fairlane key generate",
		RunE: func(*cobra.Command, []string) error {
			secret := access.NewSecret()
			hash := access.Hash(secret)
			return a.printJSON(map[string]string{"secret": secret, "sha256": hex.EncodeToString(hash[:])}, func(w io.Writer) { row(w, secret) })
		},
	}
}
