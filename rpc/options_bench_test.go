package rpc

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
)

// BenchmarkNestedOptions is what three nested options add to a job in the API: validation and
// conversion at its enqueue, and conversion back at its claim.
func BenchmarkNestedOptions(b *testing.B) {
	job := &v1.NewJob{Kind: "k", Limits: &v1.JobLimits{MaxAttempts: new(int32(2)), LeaseMs: new(int64(90_000)), MaxRunMs: new(int64(600_000))}}
	stored := convert.LimitsFrom(job)
	for name, step := range map[string]func(){
		"validate": func() { new(fields).nestedOptions("job", options.Job, job) },
		"store":    func() { convert.LimitsFrom(job) },
		"answer":   func() { convert.LimitsAnswer(stored) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				step()
			}
		})
	}
}
