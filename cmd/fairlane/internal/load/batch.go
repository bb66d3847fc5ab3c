package load

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/fsm"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// A load sends one atomic batch at a time, so the enqueued rows are always a prefix of the input.
//
// Rows without idempotency keys are made resumable by two marker jobs per batch, because a key for
// every row would use up the cluster's keys for a day. Both have a key made of the load's token and
// the batch's first row. The first has the batch's size as a label, and the second a value that is
// unique to the request. If any other request has a batch from the same row, one of the markers
// differs, and the cluster rejects the whole batch with KEY_REUSED. That also holds for a delayed
// request of a killed process. Resending the first marker with the right size then returns its ID,
// and the IDs in an atomic batch are consecutive. Each callback follows its job.
//
// Rows with unique keys get no markers: a duplicate creates no job, so a marker could be lost and
// the IDs are not consecutive.
const (
	markerLabel = "load-marker"
	// Changing the batch limits makes existing tokens fail.
	maxBatchRows  = 1000
	maxBatchBytes = 900 << 10 // under the 1 MB that proxies accept by default
	// resumeWindow is the lifetime of an idempotency key, less a margin for clock skew.
	resumeWindow = 23 * time.Hour
)

// loadToken identifies a load: its start in Unix seconds, a random part, and a checksum of both and
// of the jobs. A mistyped token must not pass for another load.
func loadToken(began, random string, digest []byte) string {
	sum := sha256.Sum256(append([]byte(began+"-"+random), digest...))
	return fmt.Sprintf("%s-%s-%x", began, random, sum[:6])
}

// checkToken verifies the token for as long as the load relies on the markers of an earlier run.
func (l *loader) checkToken() error {
	if l.token == "" || l.done > l.existing {
		return nil
	}
	began, rest, _ := strings.Cut(l.token, "-")
	random, _, _ := strings.Cut(rest, "-")
	seconds, err := strconv.ParseInt(began, 10, 64)
	switch {
	case err != nil || l.token != loadToken(began, random, l.digest):
		return clierr.Usagef("--resume: the token is mistyped, or the rows or options differ from the first run. To continue with changed input, use --skip instead")
	case time.Since(time.Unix(seconds, 0)) > resumeWindow:
		return clierr.Usagef("--resume: the token expired 23 hours after the first run. Use --skip with the number of rows that were enqueued instead")
	}
	return nil
}

// loader enqueues the rows of a spool in order.
type loader struct {
	client   *fairlane.Client
	timeout  time.Duration
	template *fairlanev1.NewJob
	callback *fairlanev1.NewJob // of each job, or nil
	chain    bool               // all rows are one batch
	spool    *spool
	token    string // empty if the rows have their own keys
	digest   []byte // of the rows and the template

	window         []jobRow // rows that were read, starting at row done
	done, existing int
	uncertain      int // rows after done whose outcome is unknown
}

// rowOutcome is the job of one row.
type rowOutcome struct {
	id       uint64
	existing bool
	rejected bool // for a reason of its own
}

// culprit returns the index of the first row that made a batch fail, or 0.
func culprit(outcomes []rowOutcome) int {
	return max(0, slices.IndexFunc(outcomes, func(o rowOutcome) bool { return o.rejected }))
}

// run calls report after each batch. When ctx is done it completes the current batch, so that the
// outcome of every row is known.
func (l *loader) run(ctx context.Context, report func([]jobRow, []rowOutcome) error) error {
	const growAfter = 16 // batches
	for halvings, accepted := 0, 0; l.done < l.spool.rows; {
		fit, err := l.fill()
		if err = cmp.Or(err, context.Cause(ctx), l.checkToken()); err != nil {
			return err
		}
		size := min(fit, maxBatchRows>>halvings)
		outcomes, rejected, err := l.send(ctx, size, size)
		if l.token != "" && errors.Is(err, fairlane.ErrKeyReused) {
			outcomes, err = l.findBatch(ctx, fit)
			rejected = false
		}
		if rejected && size > 1 && !l.chain { // a part may fit the quota or the proxy, and the error gets its line
			halvings, accepted = halvings+1, 0
			continue
		}
		if err != nil {
			return clierr.After(fmt.Sprintf("line %d: ", l.window[culprit(outcomes)].line), err, false)
		}
		l.done += len(outcomes)
		if err := report(l.window, outcomes); err != nil {
			return err
		}
		l.window = append(l.window[:0], l.window[len(outcomes):]...)
		if accepted++; accepted%growAfter == 0 {
			halvings = max(0, halvings-1)
		}
	}
	return nil
}

// fill reads ahead, and returns how many rows fit into a batch. That depends only on the rows.
func (l *loader) fill() (fit int, err error) {
	const framingBytes = 16
	overhead := proto.Size(l.template) + framingBytes
	if l.callback != nil {
		overhead += proto.Size(l.callback) + 2*framingBytes + fsm.MaxTextBytes // it also has the job's user
	}
	for size := 0; fit < min(maxBatchRows/l.jobsPerRow(), l.spool.rows-l.done); fit++ {
		if fit == len(l.window) {
			r, err := l.spool.next()
			if err != nil {
				return 0, err
			}
			l.window = append(l.window, r)
		}
		if size += overhead + l.window[fit].size(); size > maxBatchBytes && fit > 0 && !l.chain {
			break
		}
	}
	return fit, nil
}

// findBatch returns the jobs of the batch that another process enqueued from the current row.
func (l *loader) findBatch(ctx context.Context, fit int) ([]rowOutcome, error) {
	for limit := maxBatchRows; limit > 0; limit /= 2 {
		size := min(fit, limit)
		outcomes, _, err := l.send(ctx, 1, size)
		if errors.Is(err, fairlane.ErrKeyReused) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if !outcomes[0].existing {
			break
		}
		for i := 1; i < size; i++ {
			outcomes = append(outcomes, rowOutcome{id: outcomes[0].id + uint64(i*l.jobsPerRow()), existing: true})
		}
		return outcomes, nil
	}
	return nil, errors.New("an earlier run enqueued this row, but its batch cannot be identified: check with fairlane job list, and continue with --skip")
}

// send enqueues the first count jobs of a batch of the given size. rejected means that none was
// enqueued, and that fewer might be.
func (l *loader) send(ctx context.Context, count, size int) (outcomes []rowOutcome, rejected bool, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.timeout)
	defer cancel()
	jobs := make([]fairlane.NewJob, count)
	for i := range jobs {
		jobs[i].Options = []fairlane.EnqueueOption{func(j *fairlanev1.NewJob) { l.build(j, i, size) }, OnFinish(l.callback)}
	}
	results, err := l.client.EnqueueAll(ctx, jobs)
	if errors.Is(err, fairlane.ErrUnknownOutcome) {
		l.uncertain = size
		return nil, false, err
	}
	if err != nil {
		return nil, errors.Is(err, fairlane.ErrTooLarge) || errors.Is(err, fairlane.ErrNotPermitted), err
	}
	outcomes = make([]rowOutcome, count)
	for i, r := range results {
		if r.Err == nil {
			outcomes[i] = rowOutcome{id: uint64(r.Handle.ID), existing: r.Handle.Deduplicated}
		} else if err == nil || errors.Is(err, fairlane.ErrNotAll) {
			err, outcomes[i].rejected = r.Err, !errors.Is(r.Err, fairlane.ErrNotAll)
		}
	}
	return outcomes, err != nil, err
}

func (l *loader) build(j *fairlanev1.NewJob, i, size int) {
	r := l.window[i]
	proto.Merge(j, l.template)
	j.User, j.IdempotencyKey, j.Payload = cmp.Or(r.user, j.GetUser()), r.key, &fairlanev1.NewJob_Json{Json: r.payload}
	if r.options != "" {
		j.Options = r.jobOptions(l.template)
	}
	if l.chain && i > 0 {
		j.Options = cmp.Or(j.GetOptions(), &fairlanev1.JobOptions{})
		j.Options.AfterPositions = []uint32{uint32(i - 1)}
	}
	if l.token != "" && i < 2 {
		j.IdempotencyKey = fmt.Sprintf("load:%s:%d:%d", l.token, l.done, i)
		j.Labels = map[string]string{markerLabel: []string{strconv.Itoa(size), rand.Text()}[i]}
		maps.Copy(j.Labels, l.template.GetLabels())
	}
}
