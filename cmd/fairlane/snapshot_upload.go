package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

// sendArchive uploads a backup to the first endpoint that takes it. After a failure that changed
// nothing, such as a leader change, it retries for --timeout.
func sendArchive(ctx context.Context, a *app, backup *backupSource, query url.Values, out *restored) error {
	var end time.Time
	for {
		var last, refusal error
		for _, address := range a.liveFirst(ctx) {
			err := sendThrough(ctx, a, address, backup, query, out)
			switch {
			case err == nil:
				return nil
			case isRefused(err):
				refusal = err
			case !isLeaderless(err):
				return explainUpload(err, query)
			default:
				last = err
			}
			if !backup.canResend() {
				return clierr.WithHint(err, " A backup of this size cannot be resent from a pipe: run the command again.")
			}
		}
		switch {
		case last == nil:
			return unreachable(a.endpoints, refusal)
		case end.IsZero(): // the first upload alone may take longer than --timeout
			end = time.Now().Add(a.timeout)
		case time.Now().After(end):
			return last
		}
		if err := pause(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}

// isLeaderless reports whether a restore changed nothing, and may succeed once a leader is elected.
func isLeaderless(err error) bool {
	d := describe(err)
	return d.Reason == "NOT_LEADER" || d.Reason == "SHUTTING_DOWN" || d.Reason == "NO_LEADER" && d.Metadata["awaiting"] == ""
}

// explainUpload adds a warning to an error that does not come from a node.
func explainUpload(err error, query url.Values) error {
	if query.Has("dry_run") || !errors.As(err, new(*endpoint.GatewayError)) && !errors.As(err, new(*url.Error)) {
		return err
	}
	return fmt.Errorf("%w. The backup may have been restored: check fairlane audit before you retry", err)
}

// sendThrough uploads a backup to one endpoint. A follower of an older version does not forward it,
// but names the leader.
func sendThrough(ctx context.Context, a *app, address string, backup *backupSource, query url.Values, out *restored) error {
	err := sendTo(ctx, a, address, backup, query, out)
	d := describe(err)
	_, leader, _ := strings.Cut(d.Metadata["leader_url"], "://")
	if d.Reason != "NOT_LEADER" || leader == "" || !backup.canResend() {
		return err
	}
	direct := sendTo(ctx, a, leader, backup, query, out)
	if !isRefused(direct) && (!endpoint.IsSocket(address) || describe(direct).Reason != "NO_KEY" && describe(direct).Reason != "BAD_KEY") {
		return direct
	}
	return clierr.WithHint(err, fmt.Sprintf(" The node did not forward the backup, and the leader's address cannot be used from here. "+
		"Upgrade the node, connect to the leader, or run fairlane cluster transfer %s. The attempt at the leader failed with: %s",
		d.Metadata["node_id"], describe(direct).Message))
}

// sendTo posts an archive to one node.
func sendTo(ctx context.Context, a *app, endpoint string, backup *backupSource, query url.Values, out *restored) error {
	address := a.baseURL(endpoint) + "/v1/snapshot"
	if len(query) > 0 {
		address += "?" + query.Encode()
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, io.NopCloser(backup.reader()))
	if err != nil {
		return usagef("--endpoints %s: %w", endpoint, err)
	}
	request.ContentLength = backup.size
	request.Header.Set("Content-Type", archive.ContentType)
	request.Header.Set("Expect", "100-continue") // a node that refuses need not read the backup first
	response, err := a.do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(out); err != nil {
		if query.Has("dry_run") {
			return fmt.Errorf("nothing was restored: the response to the dry run cannot be read: %w", err)
		}
		return fmt.Errorf("the backup was restored, but the response cannot be read: %w", err)
	}
	return nil
}
