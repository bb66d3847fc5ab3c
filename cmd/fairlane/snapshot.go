package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
)

func newSnapshotCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "snapshot", Short: "Save, inspect and restore backups",
		Long: `Save, inspect and restore backups. A backup contains the whole cluster state at one log index: jobs,
queues and schedules, including payloads and results. It is not encrypted, so protect it as you
would that data. Its integrity is verified whenever it is read.`,
	}
	cmd.AddCommand(newSnapshotSaveCmd(a), newSnapshotInspectCmd(a), newSnapshotRestoreCmd(a))
	return cmd
}

func newSnapshotSaveCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "save FILE|-", Short: "Save a backup of the current cluster state", Args: cobra.ExactArgs(1),
		Long: `Save a backup of the current cluster state from the first reachable node in --endpoints. Any node
can provide one, and the cluster keeps running meanwhile. The file is created only if the backup is
complete and verified.

If FILE is -, the backup is written to stdout. Check the exit status to know whether it is complete
and valid.`,
		Example: "  fairlane snapshot save monday.backup\n  fairlane snapshot save - | ssh backup@vault 'cat > monday.backup'",
		RunE: func(cmd *cobra.Command, args []string) error {
			header, err := saveArchive(cmd.Context(), a, args[0])
			if err != nil {
				return err
			}
			if args[0] == "-" {
				fmt.Fprintf(a.err, "saved index %d, digest %s\n", header.Index, header.StateDigest)
				return nil
			}
			return a.printArchive(header)
		},
	}
}

func saveArchive(ctx context.Context, a *app, path string) (header archive.Header, err error) {
	body, err := openSnapshot(ctx, a)
	if err != nil {
		return header, err
	}
	defer body.Close()
	if path == "-" {
		header, err = archive.Verify(io.TeeReader(body, a.out))
		return header, err
	}
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*.new") // readable by its owner alone
	if err != nil {
		return header, err
	}
	defer os.Remove(file.Name()) // after the rename there is none
	out := bufio.NewWriterSize(file, 1<<20)
	header, err = archive.Verify(io.TeeReader(body, out))
	if err = errors.Join(err, out.Flush()); err != nil {
		return header, fmt.Errorf("nothing was saved: %w", errors.Join(err, file.Close()))
	}
	return header, durable.Rename(file, path)
}

// openSnapshot asks the endpoints in turn for an archive, within --timeout for its first byte.
func openSnapshot(ctx context.Context, a *app) (io.ReadCloser, error) {
	end := time.Now().Add(a.timeout)
	for {
		refused := 0
		var last error
		for _, endpoint := range a.liveFirst(ctx) {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, a.baseURL(endpoint)+"/v1/snapshot", nil)
			if err != nil {
				return nil, usagef("--endpoints %s: %w", endpoint, err)
			}
			response, err := a.do(request)
			if err == nil {
				return response.Body, nil
			}
			if last = err; isRefused(err) {
				refused++
			} else if exitCode(err) != exitUnreachable {
				return nil, err
			}
		}
		if refused == len(a.endpoints) {
			return nil, unreachable(a.endpoints, last)
		}
		if time.Now().After(end) {
			return nil, last
		}
		if err := pause(ctx, 200*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

func newSnapshotInspectCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "inspect FILE|-", Short: "Verify a backup and show its metadata", Args: cobra.ExactArgs(1),
		Example: "  fairlane snapshot save monday.backup\n  fairlane snapshot inspect monday.backup",
		RunE: func(_ *cobra.Command, args []string) error {
			header, err := a.readArchive(args[0])
			if err != nil {
				return err
			}
			return a.printArchive(header)
		},
	}
}

func (a *app) readArchive(path string) (archive.Header, error) {
	in := io.Reader(a.in)
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return archive.Header{}, err
		}
		defer file.Close()
		in = file
	}
	header, err := archive.Verify(bufio.NewReaderSize(in, 1<<20))
	if err != nil {
		return header, fmt.Errorf("%s: %w", path, err)
	}
	return header, nil
}

func (a *app) printArchive(h archive.Header) error {
	return a.printJSON(h, func(w io.Writer) {
		name := h.ClusterName
		if h.ClusterID != "" {
			name += " (" + h.ClusterID + ")"
		}
		row(w, "cluster", name)
		row(w, "index", h.Index)
		row(w, "term", h.Term)
		row(w, "epoch", h.Epoch)
		row(w, "format version", h.Rules)
		row(w, "created", instant(h.MadeMs)+" by node "+h.NodeID+", fairlane "+h.Version)
		row(w, "state", fmt.Sprintf("%d bytes", h.StateBytes))
		row(w, "digest", h.StateDigest)
		row(w, "integrity", "verified")
	})
}

func newSnapshotRestoreCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore FILE|-", Short: "Replace the cluster state with a backup", Args: cobra.ExactArgs(1),
		Long: `Replace the cluster state with a backup. All changes since the backup was taken are lost. All claims
and sessions end: workers register again, and jobs that were running return to their previous place
in the queue. The cluster keeps its members, name and ID. Job IDs are never reused, so new jobs get
much larger IDs.

Any node accepts the backup and forwards it to the leader. If FILE is -, the backup is read from
stdin, which requires --yes.

Every voter must be reachable. The leader verifies the whole backup before it changes anything, and
compares the state of all nodes afterward. A backup of another cluster is rejected unless you pass
that cluster's ID with --from-cluster. For a backup taken before clusters had IDs, use "unnamed".

A backup of this cluster keeps the current API keys, auth mode and audit trail. A backup of another
cluster brings its own keys and audit trail, and the stricter of the two auth modes applies.
--keys-from overrides both defaults. With auth on, a restore that changes keys or the auth mode
needs the admin role.`,
		Example: `  fairlane snapshot restore monday.backup
  fairlane snapshot restore monday.backup --from-cluster 1b4e28ba-2fa1-41d2-883f-0016d3cca427 --yes
  fairlane snapshot restore - --yes < monday.backup`,
	}
	from := cmd.Flags().String("from-cluster", "", "`ID` of the cluster that the backup came from, if it is not this cluster")
	keysFrom := cmd.Flags().String("keys-from", "", "`source` of the API keys, auth mode and audit trail: cluster or backup "+
		"(default: cluster, or backup if the backup is of another cluster)")
	yes := cmd.Flags().Bool("yes", false, "skip the confirmation prompt")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		query := url.Values{}
		if *from != "" {
			query.Set("from_cluster", *from)
		}
		switch *keysFrom {
		case "":
		case cluster.KeysFromCluster, cluster.KeysFromBackup:
			query.Set("keys_from", *keysFrom)
		default:
			return usagef("--keys-from %q: expected cluster or backup", *keysFrom)
		}
		backup, err := a.openBackup(args[0])
		if err != nil {
			return err
		}
		defer backup.close()
		if backup.pipe != nil && !*yes {
			return usagef("nothing was changed: a backup from stdin or a pipe cannot be previewed, so pass --yes to confirm")
		}
		header, err := backup.check(args[0])
		if err != nil {
			return err
		}
		if !*yes {
			if err := a.askRestore(cmd.Context(), backup, header, query); err != nil {
				return err
			}
		}
		return restoreArchive(cmd.Context(), a, backup, query)
	}
	return cmd
}

// askRestore shows what the restore would change, as a dry run on the leader reports it, and asks
// for confirmation.
func (a *app) askRestore(ctx context.Context, backup *backupSource, h archive.Header, query url.Values) error {
	dry := maps.Clone(query)
	dry.Set("dry_run", "true")
	var plan restored
	if err := sendArchive(ctx, a, backup, dry, &plan); err != nil && (!isUnknownParameter(err) || query.Has("keys_from")) {
		return explainOldLeader(err)
	}
	fmt.Fprintf(a.err, "The state of the cluster at %s will be replaced with the backup of %q at index %d, created %s.\nAll later changes will be lost, and all claims and sessions will end.\n",
		shownAddresses(a.endpoints, ", "), h.ClusterName, h.Index, instant(h.MadeMs))
	for _, line := range keyChanges(plan.Keys) {
		terminal.Printf(a.err, "  %s: %s\n", line[0], line[1])
	}
	return a.askWord("restore")
}

// isUnknownParameter reports whether the leader refused a query parameter. This command sends only
// valid ones, so the leader runs a version without dry_run and keys_from.
func isUnknownParameter(err error) bool { return describe(err).Reason == "INVALID_ARGUMENT" }

func explainOldLeader(err error) error {
	if isUnknownParameter(err) {
		return errors.New("nothing was restored: the leader runs an older version, which has no --keys-from. Upgrade every node first")
	}
	return err
}

// keyChanges describes what a restore does to keys and authentication, as labels and texts. k is
// nil if the leader is too old to report it.
func keyChanges(k *cluster.RestoredKeys) [][2]string {
	if k == nil {
		return [][2]string{{"warning", "the leader runs an older version, which takes the API keys, auth mode and audit trail from the backup " +
			"and reuses job IDs. Keys revoked since the backup become valid again"}}
	}
	source := "kept as they are"
	if k.From == cluster.KeysFromBackup {
		source = "replaced by those of the backup"
	}
	auth := "stays " + k.AuthAfter
	if k.AuthAfter != k.AuthBefore {
		auth = "changes from " + k.AuthBefore + " to " + k.AuthAfter
	} else if k.AuthBackup != k.AuthAfter {
		auth += " (the backup has " + k.AuthBackup + ")"
	}
	lines := [][2]string{{"keys and audit trail", source}, {"auth mode", auth}}
	if k.CertificatesNeedKey {
		lines = append(lines, [2]string{"certificates_need_key", "changes from false to true"})
	}
	list := func(label string, names []string) {
		if len(names) > 0 {
			lines = append(lines, [2]string{label, strings.Join(names, ", ")})
		}
	}
	list("keys added (even if revoked)", k.Added)
	list("keys removed", k.Removed)
	list("keys changed", k.Changed)
	if k.NoAdmin {
		lines = append(lines, [2]string{"warning", "auth is on and the backup has no valid admin key. Create one on a node: fairlane key create NAME --role admin --data DIR"})
	}
	return lines
}

// restored is what the leader answers.
type restored struct {
	Archive archive.Header `json:"archive"`
	Epoch   uint32         `json:"epoch"`
	Index   uint64         `json:"index"`
	Digest  string         `json:"digest"`
	Equal   bool           `json:"equal"`
	Nodes   []struct {
		NodeID  string `json:"node_id"`
		Digest  string `json:"digest,omitempty"`
		Problem string `json:"problem,omitempty"`
	} `json:"nodes"`
	Keys *cluster.RestoredKeys `json:"keys,omitempty"`
}

func restoreArchive(ctx context.Context, a *app, backup *backupSource, query url.Values) error {
	var out restored
	if err := sendArchive(ctx, a, backup, query, &out); err != nil {
		return explainOldLeader(err)
	}
	err := a.printJSON(out, func(w io.Writer) {
		row(w, "restored", fmt.Sprintf("index %d of cluster %s", out.Archive.Index, out.Archive.ClusterName))
		row(w, "epoch", out.Epoch)
		for _, line := range keyChanges(out.Keys) {
			row(w, line[0], line[1])
		}
		row(w, "compared at index", out.Index)
		for _, node := range out.Nodes {
			row(w, "node "+node.NodeID, node.Digest+node.Problem)
		}
	})
	if err == nil && !out.Equal {
		err = errors.New("the state was restored, but not every node reported the same digest: run fairlane cluster verify")
	}
	return err
}
