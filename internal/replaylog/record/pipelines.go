package main

import (
	"fmt"
	"strings"
)

// backlog leaves follow-ups that use up the budget of the next entry.
func (w *world) backlog() {
	root := w.job(`queue:"idle"`)
	w.enqueue(2500, same(`queue:"idle" limits{after:%d}`, root))
	w.do(`cancel{job:%d}`, root)
}

// pipelines ends jobs with more dependents and members than one entry visits.
func pipelines(w *world) {
	worker := w.register("w", "default", "")
	roots := w.enqueue(2, same(`limits{max_attempts:1}`))
	w.enqueue(1500, func(i int) string { return fmt.Sprintf(`queue:"idle" limits{after:%d}`, roots[i%2]) })
	batch := w.job(`limits{open:true}`)
	w.enqueue(1100, same(`queue:"idle" limits{batch:%d}`, batch))
	claims := w.claim(worker, 2)
	w.finish(success, claims[0])
	w.finish(failure, claims[1])
	w.add(`cancel{job:%d}`, batch)
	w.settle()

	batch = w.job(`limits{open:true when:WHEN_ENDED}`)
	members := w.enqueue(5, same(`limits{batch:%d max_attempts:1}`, batch))
	w.job(`limits{batch:%d after:%s}`, batch, list(members))
	w.job(`limits{after:%d}`, batch)
	w.do(`seal_batch{job:%d}`, batch)
	w.measure()
	w.work(worker, 1, failure)
	for range 3 {
		w.work(worker, 5, success)
	}
	w.wait(2 * day)
}

// upgrade raises the format version while follow-ups of the previous one are left.
func upgrade(w *world) {
	w.format--
	worker := w.register("w", "default", "")
	first := w.job(`limits{max_attempts:1}`)
	w.job(`limits{after:%d}`, first)
	w.work(worker, 1, failure)
	w.backlog()
	w.format++
	w.do(`retry{job:%d repair:true}`, first)
	w.settle()
	w.work(worker, 1, success)
	w.wait(2 * day)
}

// repairs covers callbacks, and each budget of retries and repairs.
func repairs(w *world) {
	worker := w.register("w", "default", "")
	chain := w.do(`enqueue{all_or_nothing:true jobs{kind:"k" limits{max_attempts:1}} jobs{kind:"k" limits{after_positions:0}}
		jobs{kind:"callback" limits{after_positions:1 when:WHEN_ENDED callback:true}}}`)
	w.work(worker, 1, failure)
	w.work(worker, 1, success)
	w.do(`retry{job:%d repair:true}`, chain.GetEnqueue().GetOutcomes()[0].GetJob())
	for range 3 {
		w.work(worker, 1, success)
	}

	// The work of a retry depends on its payload and on how many prerequisites it has.
	done := w.enqueue(99, same(""))
	w.work(worker, 99, success)
	root := w.job(`limits{max_attempts:1}`)
	w.enqueue(500, func(i int) string {
		payloads := []int{0, 0, 4095, 0, 0, 4096, 0}
		return fmt.Sprintf(`queue:"idle" payload:%q limits{after:%s after:%d}`, text(payloads[i%7]), list(done[:i%50]), root)
	})
	w.work(worker, 1, failure)
	w.settle()
	w.do(`retry{job:%d repair:true}`, root)
	w.settle()
	w.work(worker, 1, success)

	// A repair follows a bounded number of separate retries.
	retries := []uint64{w.job(`queue:"idle"`)}
	for i := range 17 {
		w.add(`cancel{job:%d}`, retries[i])
		retries = append(retries, w.do(`retry{job:%d}`, retries[i]).GetRetry().GetJob())
	}
	w.add(`cancel{job:%d}`, retries[17])
	w.add(`retry{job:%d repair:true}`, retries[0])
	w.add(`retry{job:%d repair:true}`, retries[1])
	w.try()

	// While follow-ups are behind, the state shows what an entry does without them.
	batches := []uint64{w.job(`limits{open:true}`)}
	for i := range 11 {
		batches = append(batches, w.job(`limits{open:true batch:%d}`, batches[i]))
	}
	member := w.job(`limits{max_attempts:1 batch:%d}`, batches[11])
	for _, batch := range batches {
		w.add(`seal_batch{job:%d}`, batch)
	}
	w.work(worker, 1, failure)
	w.enqueue(2, func(i int) string { return fmt.Sprintf(`limits{after:%s}`, list(done[:4+i])) })
	claims := w.claim(worker, 2)
	w.backlog()
	w.finish(success, claims...)
	w.do(`retry{job:%d}`, member)
	w.settle()
}

// checkpoints covers resumable jobs: steps, children, signals, and deleting their checkpoints.
func checkpoints(w *world) {
	worker := w.register("w", "default", "resumable:true")
	save := func(c claim, count int) {
		var steps strings.Builder
		for i := range count {
			fmt.Fprintf(&steps, `checkpoints{type:CHECKPOINT_TYPE_STEP name:"s%d" value:"v"}`, i)
		}
		w.add(`save_checkpoints{session:%d fence:%d sequence:1 cost:5 %s}`, worker, c.fence, &steps)
	}
	parent := w.job(`limits{max_attempts:1}`)
	c := w.claim(worker, 1)[0]
	save(c, 2)
	w.do(`enqueue_children{session:%d fence:%d children{name:"a" job{kind:"k"}} children{name:"b" job{kind:"k"}}}`, worker, c.fence)
	w.finish(`suspend{}`, c)
	w.work(worker, 2, success)
	w.work(worker, 1, `suspend{signal:"go" timeout_ms:60000}`)
	w.do(`signal_job{job:%d name:"go" value:"yes"}`, parent)
	w.measure()
	w.work(worker, 1, `suspend{signal:"never" timeout_ms:1000}`)
	w.wait(2 * second)
	w.work(worker, 1, failure)
	w.do(`retry{job:%d}`, parent)
	w.work(worker, 1, success)

	w.enqueue(3, same(""))
	claims := w.claim(worker, 3)
	for i, count := range []int{16, 17, 1000} {
		save(claims[i], count)
	}
	w.apply()
	w.backlog()
	w.finish(success, claims...)
	w.settle()
	w.wait(2 * day)
}
