package main

import (
	"fmt"
	"strings"
)

// jobs covers single jobs under the default settings, and stores one record of most kinds.
func jobs(w *world) {
	w.do(`put_key{key{name:"team" roles:ROLE_CLIENT all_users:true queues:["a","b","c","d","e","f","default"]} secret{hash:%q ending:"x"}}`, text(32))
	w.add(`set_user{name:"ann" settings{weight:2}}`)
	w.add(`set_queue{name:"default" settings{mode:MODE_SHARE}}`)
	w.add(`set_limit{name:"api" settings{per:LIMIT_PER_CLUSTER numbers{rate{amount:600 period_ms:60000}}}}`)
	worker := w.register("w", "*", "")
	client := w.do(`open_session{name:"c" nonce:1}`).GetSession().GetSession()
	w.do(`repeat{session:%d number:1 lowest:1} enqueue{jobs{kind:"k" user:"ann" idempotency_key:"once" payload:%q
		labels{key:"a" value:"b"} limits{limited_by:"api" max_attempts:100 exclusion_window_ms:0}}}`, client, text(8<<10))
	w.add(`by:"team" enqueue{jobs{kind:"k" queue:"forbidden"}}`)
	w.add(`set_queue{name:%q}`, text(65))
	w.try()

	for attempt := range 70 {
		c := w.claim(worker, 1)[0]
		w.add(`output{session:%d parts{fence:%d data:"token" progress{ppm:1 message:"started"}}}`, worker, c.fence)
		w.finish(fmt.Sprintf(`failure{error:%q} cost:%d`, text(30*attempt), attempt), c)
		w.apply()
		w.nowMs += 600 * second
	}
	w.measure()
	c, offset := w.claim(worker, 1)[0], 0
	for _, bytes := range []int{4095, 1, 100_000, 1 << 20} {
		w.do(`output{session:%d parts{fence:%d offset:%d data:%q}}`, worker, c.fence, offset, text(bytes))
		offset += bytes
	}
	w.finish(`snooze{limit:"api"}`, c)

	w.job(`limits{unique:"u" debounce_ms:1000}`)
	w.job(`payload:"newer" limits{unique:"u" debounce_ms:1000}`)
	w.job(`limits{max_run_ms:1000}`)
	w.job(`limits{lease_ms:3000 heartbeat_ms:1000}`)
	w.job(`limits{open:true}`)
	w.do(`repeat{session:%d number:2 lowest:1} cancel_many{jobs:%d}`, client, w.job(""))
	w.measure()
	w.nowMs += 2 * second
	w.claim(worker, 10)
	for range 5 {
		w.wait(second)
	}
	w.do(`register{name:"w" nonce:2 former_gone:true lanes{chain:"*" slots:1}}`)
	for _, millis := range []int64{day / 2, day / 2, day, 30 * day} {
		w.wait(millis)
	}
}

// eviction fills the state with finished jobs, of which those of the largest users are too young to
// be evicted.
func eviction(w *world) {
	worker := w.register("w", "*", "")
	finished := func(count int, user, outcome string) {
		w.enqueue(count, same(`user:%q limits{max_attempts:1}`, user))
		w.work(worker, count, outcome)
	}
	for _, young := range []int{15, 16} {
		finished(5, "oldest", success)
		finished(9, "old", success)
		w.wait(20 * second)
		w.enqueue(10*young, func(i int) string { return fmt.Sprintf(`user:"young%d"`, i%young) })
		w.work(worker, 10*young, success)
		w.do(`set_settings{settings{max_jobs:%d}}`, (10*young+14-18)*8/7) // about 18 too many
		w.settle()
		w.wait(9 * second)
		w.wait(second)
		w.do(`set_settings{settings{max_jobs:1000}}`)
		w.wait(2 * day)
	}
	finished(30, "ann", failure)
	finished(60, "ann", success)
	finished(20, "bob", success)
	w.wait(20 * second)
	w.do(`set_settings{settings{max_state_bytes:50000}}`)
	w.settle()
	w.do(`set_settings{settings{reserve_percent:25}}`)
	w.settle()
	w.add(`enqueue{%s}`, strings.Repeat(`jobs{kind:"k" user:"bob"}`, 60))
	w.try()
	w.settle()
}
