package goroutine

import "runtime/metrics"

// OthersBusy reports whether any other goroutine of the process is running or ready to run.
func OthersBusy() bool {
	samples := []metrics.Sample{{Name: "/sched/goroutines/running:goroutines"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(samples)
	var busy uint64
	for _, sample := range samples {
		if sample.Value.Kind() == metrics.KindUint64 {
			busy += sample.Value.Uint64()
		}
	}
	return busy > 1
}
