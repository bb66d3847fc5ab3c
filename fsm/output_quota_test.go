package fsm_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (c *teams) keptOutput(id uint64) int {
	piece, _ := c.m.Output(fsm.JobID(id), 0, 0, 0)
	return int(piece.End - piece.Offset)
}

func (n *team) write(claim *logv1.ClaimResult, size int) {
	n.t.Helper()
	piece, _ := n.m.Output(fsm.JobID(claim.GetJob().GetId()), 0, 0, 0)
	command := outputCommand(n.session, &logv1.OutputPart{Fence: claim.GetFence(), Offset: piece.End, Data: make([]byte, size)})
	command.By = n.name
	if refusal := n.must(command).GetOutput().GetStatuses()[0].GetRefusal(); refusal != nil {
		n.t.Fatal(refusal)
	}
}

// TestOutputStaysWithinQuotas: each kind of byte quota drops the oldest output of its holder, refuses
// nothing for it, and leaves other holders alone.
func TestOutputStaysWithinQuotas(t *testing.T) {
	const quota = 256 * kib
	for name, limit := range map[string]func(*teams){
		"key": func(c *teams) { c.team("video", &logv1.KeyQuota{MaxBytes: quota}) },
		"user": func(c *teams) {
			c.must(&logv1.Command{Op: &logv1.Command_SetUser{SetUser: &logv1.SetUser{Name: "video_", Settings: &logv1.UserSettings{MaxBytes: proto.Int64(quota)}}}})
		},
		"queue": func(c *teams) {
			c.must(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "video_q", Settings: &logv1.QueueSettings{MaxBytes: proto.Int64(quota)}}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := inSmallState(t)
			video, billing := cluster.team("video", nil), cluster.team("billing", nil)
			limit(cluster)
			other := billing.run("", retries(10, 500*kib))
			before := cluster.m.Totals().Bytes
			ids := times(50, func() uint64 { return video.run("", retries(10, 100*kib)) })
			cluster.reboot()
			ids = append(ids, video.run("", retries(10, 100*kib)))
			if held := cluster.m.Totals().Bytes - before; held > quota+quota/8 {
				t.Errorf("a quota of %d holds %d bytes", quota, held)
			}
			for id, want := range map[uint64]int{ids[0]: 0, ids[47]: 0, ids[49]: 100 * kib, ids[50]: 100 * kib, other: 500 * kib} {
				if got := cluster.keptOutput(id); got != want {
					t.Errorf("job %d keeps %d bytes of output, want %d", id, got, want)
				}
			}

			last := succeeds(0)
			last.Rest = &logv1.OutputRest{Data: make([]byte, 2*quota)}
			if finished, waiting := cluster.keptOutput(video.run("", last)), cluster.keptOutput(ids[50]); finished != 2*quota || waiting != 100*kib {
				t.Errorf("a finished job keeps %d bytes, and left a waiting one %d", finished, waiting)
			}
		})
	}
}

// TestStreamingBesideAFullQuota: running jobs keep their newest output although the backlog fills the
// quota, and a job that writes much does not take that of one that writes little.
func TestStreamingBesideAFullQuota(t *testing.T) {
	const quota = 256 * kib
	cluster := inSmallState(t)
	video := cluster.team("video", &logv1.KeyQuota{MaxBytes: quota})
	for refusal := (*logv1.Refusal)(nil); refusal == nil; {
		_, refusal = video.try(&logv1.NewJob{Payload: make([]byte, 4*kib)})
	}
	backlog := cluster.m.KeyUsage("video").GetMaxBytes()
	quiet, loud := video.claim(), video.claim()
	for range 100 {
		video.write(quiet, 100)
		video.write(loud, 20*kib)
	}
	cluster.reboot()
	little, much := cluster.keptOutput(quiet.GetJob().GetId()), cluster.keptOutput(loud.GetJob().GetId())
	counted := cluster.m.KeyUsage("video").GetMaxBytes() - backlog
	if little != 100*100 || much < 20*kib || little+much > quota/4 || counted != int64(little+much) {
		t.Errorf("the jobs keep %d and %d bytes, and %d are counted", little, much, counted)
	}
}

func TestLongErrorsStayWithinTheQuota(t *testing.T) {
	const quota = 256 * kib
	cluster := inSmallState(t)
	video := cluster.team("video", &logv1.KeyQuota{MaxBytes: quota})
	ids := times(100, func() uint64 { return video.run("", retries(16*kib, 0)) })
	cluster.reboot()
	oldest, newest := cluster.job(ids[0]).GetError(), cluster.job(ids[99]).GetError()
	if len(oldest) > kib || !strings.HasSuffix(oldest, "[truncated]") || !cluster.m.Attempts(fsm.JobID(ids[0]))[0].ErrorTruncated || len(newest) != 16*kib {
		t.Errorf("the oldest error has %d bytes, the newest %d", len(oldest), len(newest))
	}
	if held := cluster.m.Totals().Bytes; held > 2*quota {
		t.Errorf("a quota of %d holds %d bytes", quota, held)
	}
}
