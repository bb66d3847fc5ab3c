package main

import "fmt"

// timers makes more jobs start, expire and reach the end of their retention than one entry handles.
func timers(w *world) {
	worker := w.register("w", "*", "")
	w.enqueue(4200, same(`delay_ms:1000 limits{start_within_ms:5000}`))
	w.wait(2 * second)
	w.nowMs += 10 * second
	w.claim(worker, 1) // it meets jobs whose timers have not run yet
	w.settle()
	w.wait(2 * day)
}

// limitKeys changes a limit that has more keys than one entry updates.
func limitKeys(w *world) {
	w.do(`set_limit{name:"site" settings{per:LIMIT_PER_KEY numbers{rate{amount:1 period_ms:60000}}}}`)
	worker := w.register("w", "*", "")
	w.enqueue(4100, func(i int) string { return fmt.Sprintf(`limits{limited_by:"site:%d"}`, i) })
	w.claim(worker, 4100)
	w.do(`set_limit{name:"site" settings{numbers{rate{amount:2 period_ms:60000}}}}`)
	w.settle()
}

// missedTicks makes more ticks wait beyond their grace than one entry drops.
func missedTicks(w *world) {
	const schedules = 66
	times := make([]uint64, 1000)
	for i := range times {
		times[i] = uint64(w.nowMs) - 1000 + uint64(i)
	}
	var instances []uint64
	for i := range schedules {
		w.add(`put_schedule{next_ms:%d schedule{name:"s%d" spec:"@every 1ms" max_instances:1 overlap:OVERLAP_QUEUE
			catch_up:CATCH_UP_ALL template{kind:"k"}}}`, times[0], i)
		w.add(`trigger_schedule{name:"s%d"}`, i)
		w.add(`fire{dues{schedule:%d revision:1 first_ms:%d last_ms:%d count:1000 times_ms:%s next_ms:%d}}`,
			i+1, times[0], times[999], list(times), w.nowMs+day)
		instances = append(instances, uint64(i+1))
	}
	w.apply()
	w.measure()
	w.nowMs += 100 * second
	w.add(`cancel_many{jobs:%s}`, list(instances))
	w.settle()
}

// deletes deletes more jobs and pieces of output than one command does.
func deletes(w *world) {
	w.do(`set_settings{settings{max_output_bytes:32768}}`) // pieces of 4 KiB
	worker := w.register("w", "*", "")
	ids := w.enqueue(1000, same(""))
	claims := w.claim(worker, 1000)
	for _, c := range claims[:380] {
		w.add(`output{session:%d parts{fence:%d data:%q}}`, worker, c.fence, text(32768))
	}
	w.finish(success, claims...)
	w.do(`delete_many{jobs:%s}`, list(ids))
}

// longErrors has more errors beyond a byte quota than one entry shortens.
func longErrors(w *world) {
	worker := w.register("w", "*", "")
	w.enqueue(4100, same(`limits{exclusion_window_ms:0}`))
	claims, outcome := w.claim(worker, 4100), fmt.Sprintf(`failure{error:%q}`, text(1030))
	w.finish(outcome, claims[1:]...)
	w.apply()
	w.do(`set_settings{settings{max_bytes_per_user:4}}`)
	w.finish(outcome, claims[0])
	w.apply()
}
