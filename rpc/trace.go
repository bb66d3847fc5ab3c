package rpc

import (
	"bufio"
	"context"
	"errors"
	"io"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// maxTraceMs is the longest recording.
	maxTraceMs = 3_600_000
	// tracePiece of the snapshot goes into one message.
	tracePiece = 64 << 10
)

func checkRecordTrace(r *v1.RecordTraceRequest) error {
	var f fields
	f.between("for_ms", r.GetForMs(), 0, maxTraceMs, "ms (0 records only the snapshot)")
	return f.result()
}

// recordTrace sends the end only if nothing between it and the snapshot is missing.
func (s *server) recordTrace(ctx context.Context, r *v1.RecordTraceRequest, out *connect.ServerStream[v1.RecordTraceResponse]) error {
	if err := s.caughtUp(ctx); err != nil { // else the trace would show what happened long ago
		return err
	}
	s.auditDiagnosis(ctx, "record_trace", map[string]string{"node_id": s.node.ID(), "for_ms": decimal(r.GetForMs())})
	recording, err := s.node.Record()
	if err != nil {
		return s.traceFailure(err)
	}
	defer recording.Stop()
	last := make(chan *fsm.Snapshot, 1) // has room for the only one
	stop := func() { last <- recording.Stop() }
	if r.GetForMs() == 0 {
		stop()
	} else {
		defer time.AfterFunc(time.Duration(r.GetForMs())*time.Millisecond, stop).Stop()
	}
	return s.sendTrace(ctx, recording, last, out)
}

// sendTrace sends all of a recording; last gets the state after it when it was stopped.
func (s *server) sendTrace(ctx context.Context, recording *cluster.Recording, last <-chan *fsm.Snapshot,
	stream *connect.ServerStream[v1.RecordTraceResponse],
) error {
	out := keepAlive(s, stream.Send, func(*v1.RecordTraceResponse) *v1.RecordTraceResponse { return &v1.RecordTraceResponse{} })
	defer out.stop()
	pieces := bufio.NewWriterSize(traceSnapshot{out}, tracePiece)
	if _, err := recording.Start().WriteTo(pieces); err != nil {
		return s.traceFailure(err)
	}
	if err := pieces.Flush(); err != nil {
		return s.traceFailure(err)
	}
	for {
		entry, err := recording.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return s.traceFailure(err)
		}
		part := &v1.RecordTraceResponse_Entry{Entry: &v1.TraceEntry{Index: entry.Index, Batch: entry.Batch}}
		if err := out.send(&v1.RecordTraceResponse{Part: part}); err != nil {
			return s.traceFailure(err)
		}
	}
	end := <-last
	digest, err := end.Digest()
	if err != nil {
		return s.traceFailure(err)
	}
	part := &v1.RecordTraceResponse_End{End: &v1.TraceEnd{Index: end.Index(), Digest: digest[:]}}
	return out.send(&v1.RecordTraceResponse{Part: part})
}

// traceSnapshot sends each write as a piece of the snapshot; none may be longer than tracePiece.
type traceSnapshot struct {
	out *keepalive[v1.RecordTraceResponse]
}

func (t traceSnapshot) Write(p []byte) (int, error) {
	for at := 0; at < len(p); at += tracePiece {
		part := &v1.RecordTraceResponse_Snapshot{Snapshot: p[at:min(len(p), at+tracePiece)]}
		if err := t.out.send(&v1.RecordTraceResponse{Part: part}); err != nil {
			return at, err
		}
	}
	return len(p), nil
}

func (s *server) traceFailure(err error) error {
	switch {
	case errors.Is(err, cluster.ErrRecordings):
		return rpcerr.New(rpcerr.TraceEnded, "node_id", s.node.ID(), "why", "two recordings are already in progress")
	case errors.Is(err, cluster.ErrRecordingSlow):
		return rpcerr.New(rpcerr.TraceEnded, "node_id", s.node.ID(), "why", "the client read too slowly, and the node's buffer filled up")
	case errors.Is(err, cluster.ErrRecordingRestored):
		return rpcerr.New(rpcerr.TraceEnded, "node_id", s.node.ID(), "why", "the node fell behind and installed a snapshot from the leader")
	}
	return s.failure(err)
}
