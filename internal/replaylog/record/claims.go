package main

import (
	"fmt"
	"strings"
)

// scarceLimits makes a claim choose among more scarce limits than it looks at. Under each, another
// user has had less than the one whose turn it is, and the later the limit, the earlier that user's
// turn.
func scarceLimits(w *world) {
	const limits = 10
	for i := range limits {
		w.add(`set_limit{name:"l%d" settings{per:LIMIT_PER_CLUSTER numbers{max_running:1}}}`, i)
	}
	worker := w.register("w", "*", "")
	w.enqueue(4*limits, func(i int) string { return fmt.Sprintf(`user:"heavy" limits{limited_by:"l%d"}`, i%limits) })
	for range 3 {
		claims := w.claim(worker, limits)
		w.nowMs += second
		w.finish(success, claims...)
		w.apply()
	}
	w.enqueue(limits, func(i int) string { return fmt.Sprintf(`user:"light%d"`, limits-1-i) })
	w.work(worker, limits, success)
	w.enqueue(limits, func(i int) string { return fmt.Sprintf(`user:"light%d" limits{limited_by:"l%d"}`, i, i) })
	w.claim(worker, limits)
}

// witnesses makes a worker fail jobs that only the last of many healthy workers could run. The
// others leave one at a time, until the back-off finds that one.
func witnesses(w *world) {
	var healthy []uint64
	for i := range 66 {
		w.add(`register{name:"w%d" nonce:1 lanes{chain:"*" slots:1} resources:"gpu=%d"}`, i, 1+i/65)
	}
	for _, r := range w.apply() {
		healthy = append(healthy, r.GetSession().GetSession())
	}
	w.enqueue(len(healthy), same(""))
	for _, worker := range healthy {
		w.work(worker, 1, success)
	}
	failing := w.register("failing", "*", `resources:"gpu=2"`)
	w.enqueue(10, same(`limits{needs:"gpu=2" max_attempts:1}`))
	for i := range 7 {
		if i >= 3 {
			w.add(`deregister{session:%d}`, healthy[i])
		}
		w.work(failing, 1, failure)
	}
}

// filters puts a job behind more jobs that a backed-off worker must skip than a claim looks at:
// those of its own user, and then those of several. The skipped jobs are cancelled one at a time.
func filters(w *world) {
	healthy, failing := w.register("healthy", "*", ""), w.register("failing", "*", "")
	w.job("")
	w.work(healthy, 1, success)
	w.enqueue(4, func(i int) string { return fmt.Sprintf(`user:"failed%d" limits{max_attempts:1}`, i) })
	w.work(failing, 4, failure)
	for _, round := range []struct {
		skipped, users int
		owner          string
	}{{251, 1, "u0"}, {1001, 7, "last"}} {
		ids := w.enqueue(round.skipped, func(i int) string { return fmt.Sprintf(`user:"u%d"`, 10*(round.users-1)+i%round.users) })
		w.do(`enqueue{jobs{kind:"other" user:%q}}`, round.owner)
		for _, id := range ids[len(ids)-4:] {
			w.claim(failing, 1)
			w.add(`cancel{job:%d}`, id)
		}
		w.do(`cancel_many{jobs:%s}`, list(ids[:len(ids)-4]))
	}
}

// rounding has jobs whose rounded memory fits no worker, and whose exact memory fits only the
// oldest.
func rounding(w *world) {
	const memory = 1<<30 + 1000
	w.enqueue(32, func(i int) string { return fmt.Sprintf(`queue:"idle" memory_bytes:%d`, 2001+i) }) // the exact shapes
	w.register("large", "default", fmt.Sprint("memory_bytes:", memory))
	w.enqueue(600, same(`memory_bytes:%d queue:"default"`, memory))
	w.wait(second)
	w.wait(second)

	w.register("oldest", "crowded", fmt.Sprint("memory_bytes:", memory-1))
	for i := range 257 {
		w.add(`register{name:"small%d" nonce:1 lanes{chain:"crowded" slots:1} memory_bytes:1000}`, i)
	}
	for _, r := range w.apply()[:4] {
		w.job(`memory_bytes:%d queue:"crowded"`, memory-1)
		w.add(`deregister{session:%d}`, r.GetSession().GetSession())
	}
}

// affinities puts an overdue cold job behind more overdue warm ones than a claim looks at. Those
// are cancelled one at a time.
func affinities(w *world) {
	const users, lanes = 72, 6
	w.do(`set_settings{settings{affinity_wait_ms:2000}}`)
	first := w.register("first", "default", "warm:1")
	w.job(`limits{affinity:"a"}`)
	w.work(first, 1, success)
	worker := w.register("second", "default", "warm:8"+strings.Repeat(` lanes{chain:"default" slots:2}`, lanes-1))
	w.job(`limits{affinity:"b"}`)
	w.work(worker, 1, success)

	passed := w.enqueue(users, func(i int) string { return fmt.Sprintf(`user:"u%d" limits{affinity:"b"}`, i) })
	w.job(`user:"u%d" limits{affinity:"cold"}`, users)
	w.enqueue(users+1, func(i int) string { return fmt.Sprintf(`user:"u%d" limits{affinity:"a"}`, i) })
	w.work(first, users+1, success)

	// Each lane passes a job, which starts its timer.
	w.enqueue(lanes, func(i int) string { return fmt.Sprintf(`user:"new%d" limits{affinity:"new%d"}`, i, i) })
	w.wait(second)
	for lane := range lanes {
		w.add(`claim{session:%d lane:%d}`, worker, lane)
	}
	for range 4 {
		w.wait(second)
	}
	for lane := range lanes {
		w.do(`claim{session:%d lane:%d}`, worker, lane)
		w.add(`cancel{job:%d}`, passed[users-1-lane])
	}
}
