package fsm

import (
	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The leader uses these reads to manage its disk space. They decide no outcome.

// snapshotJobOverhead is about what a job takes in a snapshot beside its own bytes.
const snapshotJobOverhead = 128

func (m *machine) SnapshotBytes() int64 {
	return m.bytes - int64(m.jobs.Len())*(jobstore.JobOverhead-snapshotJobOverhead)
}

func (m *machine) IsRepeat(c *logv1.Command) bool {
	if r := c.GetRepeat(); r != nil && m.Answered(SessionID(r.GetSession()), r.GetNumber()) {
		return true
	}
	jobs := c.GetEnqueue().GetJobs()
	key, _ := m.judge(c.GetBy(), c)
	for _, job := range jobs {
		user := job.GetUser()
		if key != nil {
			user = userOf(key, job)
		}
		if known, _ := m.findKey(keyOf(&logv1.NewJob{User: user, IdempotencyKey: job.GetIdempotencyKey()})); known == 0 {
			return false
		}
	}
	return len(jobs) > 0
}
