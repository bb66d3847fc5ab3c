package rpc

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// pieceTime for one piece of an archive to come or to leave.
	pieceTime = 30 * time.Second
	// restoreTime for the cluster to take a restored state, and for its nodes to say their digests.
	restoreTime = 5 * time.Minute
	// digestWait is how long a node may take to get a restored state.
	digestWait = time.Minute - time.Second
)

// restoreAnswer of POST /v1/snapshot. Equal: every member answered, with one digest.
type restoreAnswer struct {
	Archive archive.Header `json:"archive"`
	Epoch   uint32         `json:"epoch"`
	// Index of a checkpoint behind the restore, at which the digests were taken.
	Index  uint64       `json:"index"`
	Digest string       `json:"digest"`
	Equal  bool         `json:"equal"`
	Nodes  []nodeDigest `json:"nodes"`
	// Keys says what happened to the API keys, the auth mode and the audit trail.
	Keys *cluster.RestoredKeys `json:"keys"`
	// DryRun: nothing was changed, and only Archive and Keys are set.
	DryRun bool `json:"dry_run,omitempty"`
}

type nodeDigest struct {
	NodeID  string `json:"node_id"`
	Digest  string `json:"digest,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// saveSnapshot serves GET /v1/snapshot on any node: an archive of this node's state right after a checkpoint. It ends with a check sum; an answer
// that breaks off has none.
func (s *server) saveSnapshot(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	if s.awaitsRestore() { // a scheduled job could replace a good backup with an empty one
		s.plainError(w, r, auth.AwaitingRestore(s.node.ID()))
		return
	}
	if err := s.audit(r.Context(), "save_snapshot", map[string]string{"node_id": s.node.ID()}); err != nil {
		s.plainError(w, r, rpcerr.Relayed(s.failure(err)))
		return
	}
	state, err := s.captureState(r.Context())
	if err != nil {
		s.plainError(w, r, s.failure(err))
		return
	}
	w.Header().Set("Content-Type", archive.ContentType)
	w.Header().Set("X-Accel-Buffering", "no") // or nginx copies the backup to its disk
	w.Header().Set("Content-Disposition", `attachment; filename="fairlane.archive"`)
	control := http.NewResponseController(w)
	defer control.SetWriteDeadline(time.Time{})
	out := &pacedWriter{ctx: r.Context(), w: w, control: control}
	if _, err := s.node.WriteArchive(out, state, s.version); err != nil {
		if r.Context().Err() == nil {
			s.log.Warn("backup download did not complete", "error", err)
		}
		panic(http.ErrAbortHandler) // the caller sees a broken connection, and not an end
	}
}

// captureState right after a checkpoint of now.
func (s *server) captureState(ctx context.Context) (cluster.Captured, error) {
	const attempts = 3 // a node that is far behind may get a snapshot instead of the checkpoint
	for attempt := 1; ; attempt++ {
		state, err := s.captureOnce(ctx)
		if attempt == attempts || !errors.Is(err, cluster.ErrNotCaptured) {
			return state, err
		}
	}
}

func (s *server) captureOnce(ctx context.Context) (cluster.Captured, error) {
	capture, err := s.node.NewCapture()
	if err != nil {
		return cluster.Captured{}, err
	}
	defer capture.Close()
	mark, err := checkpoint.serve(ctx, s, &v1.CheckpointRequest{})
	if err != nil {
		return cluster.Captured{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, digestWait)
	defer cancel()
	return capture.At(ctx, mark.GetIndex())
}

// restoreSnapshot serves POST /v1/snapshot on any node. A follower forwards it to the leader.
func (s *server) restoreSnapshot(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	options, err := restoreOptions(r.URL.RawQuery)
	if err != nil {
		s.plainError(w, r, err)
		return
	}
	caller := access.From(r.Context())
	if caller != nil {
		options.By = caller.Name
		options.Permit = func(keys *cluster.RestoredKeys) error { return permitRestore(caller, keys) }
	}
	body := &pacedReader{r: http.MaxBytesReader(w, r.Body, archive.MaxBytes), control: http.NewResponseController(w)}
	var leader *peer
	if err = checkRestoreType(r); err == nil {
		leader, err = s.restoreLeader(r)
	}
	if err != nil {
		if r.Header.Get("Expect") == "" { // else nothing comes before it is asked for
			_ = body.drain()
		}
		s.plainError(w, r, err)
		return
	}
	if leader != nil {
		if err := s.forwardRestore(w, r, body, leader, options.DryRun); err != nil {
			s.plainError(w, r, err)
		}
		return
	}
	restored, err := s.node.RestoreWith(r.Context(), body, options)
	if errors.Is(err, context.Canceled) && auth.HasEnded(caller) { // the request ends with its key
		err = auth.Ended(caller)
	}
	if err != nil {
		_ = body.drain()
		s.plainError(w, r, s.restoreFailure(body, err))
		return
	}
	if options.DryRun {
		writeJSON(w, http.StatusOK, restoreAnswer{Archive: restored.Header, Keys: restored.Keys, DryRun: true})
		return
	}
	// The state is replaced: who asked may have gone, but what is found out is worth the log.
	// The node compares in its own name, because the restore may have removed the caller's key.
	ctx, cancel := context.WithTimeout(access.With(context.WithoutCancel(r.Context()), nil), restoreTime)
	defer cancel()
	answer := s.compareRestored(ctx, restored)
	if !answer.Equal {
		s.log.Error("could not confirm that all nodes have the same state after the restore", "index", answer.Index, "nodes", answer.Nodes)
	}
	writeJSON(w, http.StatusOK, answer)
}

// restoreOptions reads the query parameters of a restore.
func restoreOptions(rawQuery string) (options cluster.RestoreOptions, err error) {
	var f fields
	query, err := url.ParseQuery(rawQuery) // URL.Query would drop a malformed dry_run, and restore
	f.check(err == nil, "query", strconv.Quote(rpcerr.Shorten(rawQuery)), "specify NAME=VALUE pairs, joined by &")
	for name, values := range query {
		value := values[0]
		shown := strconv.Quote(rpcerr.Shorten(value))
		switch name {
		case "from_cluster":
			options.FromCluster = value
		case "keys_from":
			f.check(len(values) == 1 && (value == cluster.KeysFromCluster || value == cluster.KeysFromBackup), name, shown, "specify cluster or backup, once")
			options.KeysFrom = value
		case "dry_run":
			f.check(len(values) == 1 && (value == "true" || value == "false"), name, shown, "specify true or false, once")
			options.DryRun = value == "true"
		default:
			f.check(false, strconv.Quote(rpcerr.Shorten(name)), "not a known parameter", "use only from_cluster, keys_from and dry_run")
		}
	}
	return options, f.result()
}

// permitRestore checks the caller against the keys and the auth mode that the restore replaces.
// Both may have changed during the upload, after the guard admitted the request.
func permitRestore(caller *access.Caller, keys *cluster.RestoredKeys) error {
	switch {
	case auth.HasEnded(caller):
		return auth.Ended(caller)
	case keys.AuthBefore != "on":
		return nil
	case caller.Name == "":
		return rpcerr.New(rpcerr.NoKey)
	case keys.Changes() && caller.Roles&access.Admins == 0:
		return rpcerr.New(rpcerr.NotPermitted, "method", "a restore that changes API keys or the auth mode (--keys-from cluster keeps both)",
			"role", access.Admin.String(), "roles", caller.Roles.String())
	}
	return nil
}

// checkRestoreType refuses what needs no look at the archive. Before it sends anything of this content type to a stranger a browser asks, and gets no
// permission: so no page can replace the state of a node that its reader happens to reach.
func checkRestoreType(r *http.Request) error {
	if kind := r.Header.Get("Content-Type"); kind != archive.ContentType {
		return rpcerr.New(rpcerr.Malformed, "why", "content type "+strconv.Quote(rpcerr.Shorten(kind))+" is not supported", "want", "the backup with Content-Type: "+archive.ContentType)
	}
	return nil
}

func (s *server) restoreFailure(body *pacedReader, err error) error {
	var bad *archive.Error
	var foreign *cluster.ForeignError
	var refused *cluster.RestoreError
	switch {
	case errors.As(err, &bad):
		return rpcerr.New(rpcerr.BadArchive, "why", bad.Why)
	case errors.As(err, &foreign):
		return rpcerr.New(rpcerr.ForeignArchive, "archive", foreign.Archive, "cluster", foreign.Cluster)
	case errors.As(err, &refused):
		return rpcerr.New(rpcerr.RestoreRefused, "why", refused.Why, "todo", refused.Todo)
	case errors.Is(err, cluster.ErrUnknownOutcome):
		return unknownRestore("the leader stopped or lost its leadership before a majority confirmed the restored state")
	case body.err != nil:
		return rpcerr.New(rpcerr.Malformed, "why", "the backup upload is incomplete: "+body.err.Error(), "want", "the whole file as the body of the POST")
	}
	return s.failure(err)
}

func unknownRestore(why string) error {
	return rpcerr.New(rpcerr.UnknownOutcome, "why", why, "operation", "restore")
}

// compareRestored asks every member for its digest behind the restore. The restore has succeeded
// even if that fails, so a failure is reported as a problem of this node and not as an error.
func (s *server) compareRestored(ctx context.Context, restored cluster.Restored) restoreAnswer {
	out := restoreAnswer{Archive: restored.Header, Epoch: restored.Epoch, Keys: restored.Keys}
	compared, err := s.verify(ctx, &v1.VerifyRequest{WaitMs: digestWait.Milliseconds()})
	if err != nil {
		// The error's own message says whether the comparison had an effect, which would mislead here.
		problem := "the nodes' states could not be compared"
		if reason, _, _ := rpcerr.ReasonOf(s.failure(err)); reason != "" {
			problem += " (" + string(reason) + ")"
		}
		out.Nodes = []nodeDigest{{NodeID: s.node.ID(), Problem: problem}}
		return out
	}
	out.Index, out.Equal = compared.GetIndex(), compared.GetEqual()
	for _, line := range compared.GetDigests() {
		out.Nodes = append(out.Nodes, nodeDigest{NodeID: line.GetNodeId(), Digest: line.GetDigest(), Problem: line.GetProblem()})
		if line.GetNodeId() == s.node.ID() {
			out.Digest = line.GetDigest()
		}
	}
	return out
}

// pacedReader gives every piece of a body its own time to come, and remembers how the body failed.
type pacedReader struct {
	r       io.Reader
	control *http.ResponseController
	err     error
}

func (p *pacedReader) Read(b []byte) (int, error) {
	if err := p.control.SetReadDeadline(time.Now().Add(pieceTime)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	n, err := p.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		p.err = err
	}
	if err != nil {
		_ = p.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// drain some of what a caller still sends, so that it reads the answer and no broken connection.
func (p *pacedReader) drain() error {
	_, err := io.CopyN(io.Discard, p, gate.MaxDrainBytes)
	_ = p.control.SetReadDeadline(time.Time{})
	return err
}

// pacedWriter gives every piece of an answer its own time to leave.
type pacedWriter struct {
	ctx     context.Context // ends when nothing more is to leave
	w       io.Writer
	control *http.ResponseController
}

func (p *pacedWriter) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	if err := p.control.SetWriteDeadline(time.Now().Add(pieceTime)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	return p.w.Write(b)
}
