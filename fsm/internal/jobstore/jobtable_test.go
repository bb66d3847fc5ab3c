package jobstore

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	pending   = logv1.State_STATE_PENDING
	cancelled = logv1.State_STATE_CANCELLED
)

// heapStore keeps payloads in memory and behaves like one of files: pieces share a room of 64 KiB.
type heapStore struct {
	last   *heapRoom
	broken bool
}

type heapRoom struct {
	data []byte
	free int
}

const heapRoomBytes = 64 << 10

func (s *heapStore) Keep(payloads [][]byte) StoredPayloads {
	if s.broken {
		return nil
	}
	data := slices.Concat(payloads...)
	if s.last == nil || len(s.last.data) >= heapRoomBytes {
		s.last = &heapRoom{}
	}
	s.last.data = append(s.last.data, data...)
	return heapPiece{s.last, len(s.last.data) - len(data)}
}

type heapPiece struct {
	room *heapRoom
	at   int
}

func (p heapPiece) Read(data []byte, offset int) { copy(data, p.room.data[p.at+offset:]) }
func (p heapPiece) Free(size int)                { p.room.free += size }
func (p heapPiece) Sparse() bool {
	return len(p.room.data) >= heapRoomBytes && p.room.free > len(p.room.data)/4*3
}

// drawFields fills a message; each field is there every other time.
func drawFields(rng *rand.Rand, msg protoreflect.Message, skip ...protoreflect.Name) {
	fields := msg.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if rng.IntN(2) == 0 || slices.Contains(skip, f.Name()) {
			continue
		}
		switch {
		case f.IsList() && f.Kind() == protoreflect.MessageKind:
			for range 1 + rng.IntN(3) {
				drawFields(rng, msg.Mutable(f).List().AppendMutable().Message())
			}
		case f.IsList():
			msg.Mutable(f).List().Append(drawValue(rng, f))
		case f.Kind() == protoreflect.MessageKind:
			drawFields(rng, msg.Mutable(f).Message())
		default:
			msg.Set(f, drawValue(rng, f))
		}
	}
}

func drawValue(rng *rand.Rand, f protoreflect.FieldDescriptor) protoreflect.Value {
	text := fmt.Sprint(f.Name(), rng.IntN(20))
	number := rng.Uint64() >> rng.IntN(64)
	if rng.IntN(8) == 0 {
		number = -number
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text)
	case protoreflect.BytesKind:
		if rng.IntN(8) == 0 {
			return protoreflect.ValueOfBytes(bytes.Repeat([]byte{byte(number)}, []int{leastStored - 1, leastStored, 2000, leastLarge}[rng.IntN(4)]))
		}
		return protoreflect.ValueOfBytes([]byte(text))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(rng.IntN(f.Enum().Values().Len())))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(number))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(int64(number))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(number))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(number)
	}
	panic("a field of a kind that no job had: " + f.FullName())
}

// drawnJobs is a table beside a plain map of the same records.
type drawnJobs struct {
	t    *testing.T
	rng  *rand.Rand
	jobs *Table
	want map[uint64]*logv1.JobRecord
	last uint64
}

// draw a record with any value in any field.
func (d *drawnJobs) draw(id uint64, payload []byte) *logv1.JobRecord {
	r := &logv1.JobRecord{Job: &logv1.Job{}}
	drawFields(d.rng, r.ProtoReflect(), "exclusions", "job")
	drawFields(d.rng, r.GetJob().ProtoReflect(), "payload")
	r.Job.Id, r.Job.Payload, r.Job.State = id, payload, logv1.State(1+d.rng.IntN(int(cancelled)))
	if r.Job.State == pending && d.rng.IntN(4) == 0 {
		r.Exclusions = []*logv1.ExclusionRecord{{Worker: "w", Age: 1}}
	}
	return r
}

func (d *drawnJobs) step() {
	ids := slices.Sorted(maps.Keys(d.want))
	switch n := d.rng.IntN(10); {
	case n < 5 || len(ids) == 0:
		d.last++
		var payload []byte
		if size := d.rng.IntN(900); size > 100 {
			payload = make([]byte, size)
			payload[0], payload[size-1] = byte(d.last), byte(size)
		}
		d.set(d.draw(d.last, payload))
	case n < 8:
		old := d.want[ids[d.rng.IntN(len(ids))]]
		r := d.draw(old.GetJob().GetId(), old.GetJob().GetPayload())
		if rec, _ := d.jobs.Find(r.GetJob().GetId()); !KeepsDecoded(rec) && d.rng.IntN(2) == 0 {
			r.Job.Payload = bytes.Repeat([]byte{byte(d.rng.IntN(256))}, 300*d.rng.IntN(4))
			d.jobs.ReplacePayload(r.GetJob().GetId(), r.GetJob().GetPayload())
		}
		d.set(r)
	case n == 8:
		d.edit(ids[d.rng.IntN(len(ids))])
	default:
		for range min(len(ids), 1+d.rng.IntN(8)) {
			id := ids[d.rng.IntN(len(ids))]
			if rec, ok := d.jobs.Find(id); ok {
				d.jobs.Drop(rec)
				delete(d.want, id)
			}
		}
	}
	d.jobs.Sweep()
}

// edit stores a record that lacks its payload and result, or drops these.
func (d *drawnJobs) edit(id uint64) {
	old, _ := d.jobs.Find(id)
	want := proto.CloneOf(d.want[id])
	if d.want[id] = want; IsFinal(old.Job.State) && d.rng.IntN(2) == 0 {
		want.Job.Payload, want.Job.Result, want.Job.ValuesDropped = nil, nil, true
		d.jobs.DropValues(old)
		return
	}
	rec := old.Edit()
	rec.Job.RetriedAs, want.Job.RetriedAs = d.last, d.last
	d.jobs.Set(rec)
}

func (d *drawnJobs) set(want *logv1.JobRecord) {
	id := want.GetJob().GetId()
	r := proto.CloneOf(want)
	d.jobs.Set(&Record{Job: r.GetJob(), Payload: len(r.GetJob().GetPayload()), Exclusions: r.GetExclusions(), Finish: r.GetFinish(),
		Steps: r.GetSteps(), Earlier: FinishesBefore(r.GetEarlier()), Errors: r.GetErrors()})
	d.want[id] = want
}

// check that a table holds these records, in both directions and one by one.
func (d *drawnJobs) check(jobs *Table, want map[uint64]*logv1.JobRecord) {
	d.t.Helper()
	seen := 0
	for _, final := range []bool{false, true} {
		jobs.Scan(final, true, func(id uint64, r *Record) bool {
			seen++
			if got := r.Message(&logv1.JobRecord{}); !proto.Equal(got, want[id]) || IsFinal(r.Job.State) != final {
				d.t.Fatalf("job %d is\n%v, should be\n%v", id, got, want[id])
			}
			return true
		})
	}
	if seen != len(want) || jobs.Len() != len(want) {
		d.t.Fatalf("%d jobs, counted %d, should be %d", seen, jobs.Len(), len(want))
	}
	before := d.last + 1
	jobs.Down(5, d.last, true, true, func(r *Record) bool {
		if want[r.Job.Id] == nil || r.Job.Id >= before || r.Job.Id < 5 {
			d.t.Fatalf("job %d comes after job %d", r.Job.Id, before)
		}
		before, seen = r.Job.Id, seen-1
		return true
	})
	for id := range uint64(5) {
		if want[id] != nil {
			seen--
		}
	}
	if seen != 0 {
		d.t.Fatalf("%d jobs were not met from the highest down", seen)
	}
	for id, r := range want {
		rec, ok := jobs.Find(id)
		if !ok || rec.ResultBytes() != int64(len(r.GetJob().GetResult())) || !proto.Equal(jobs.Whole(rec), r.GetJob()) || jobs.Kind(id) != r.GetJob().GetKind() {
			d.t.Fatalf("job %d is not found as it was stored", id)
		}
		if want := JobBytes(r.GetJob()) + int64(len(r.GetSteps())) + ErrorBytes(r.GetErrors().GetList()); rec.Size() != want {
			d.t.Fatalf("job %d counts %d bytes, should count %d", id, rec.Size(), want)
		}
	}
}

// TestJobTable: whatever is stored, with any value in any field, is read again, and a copy stays as it was while the table goes on. So a new field of
// a job that is not encoded is noticed here.
func TestJobTable(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 8) {
		store := &heapStore{}
		d := &drawnJobs{t: t, rng: rand.New(rand.NewPCG(seed, 0)), jobs: NewTable(store), want: map[uint64]*logv1.JobRecord{}}
		d.jobs.payloads.maxLoose, d.jobs.values.maxLoose = int(seed%3)*10_000, int(seed%3)*10_000
		type copied struct {
			jobs *Table
			want map[uint64]*logv1.JobRecord
		}
		var copies []copied
		for n := range 2000 {
			d.step()
			if n%200 == 0 {
				copies = append(copies, copied{d.jobs.Copy(), maps.Clone(d.want)})
			}
			store.broken = n/100%7 == 6
		}
		d.check(d.jobs, d.want)
		for _, c := range copies {
			d.check(c.jobs, c.want)
		}
		for id := range d.want {
			rec, _ := d.jobs.Find(id)
			d.jobs.Drop(rec)
		}
		if d.jobs.Len() != 0 || d.jobs.pages.Len() != 0 {
			t.Errorf("of no jobs %d pages are left", d.jobs.pages.Len())
		}
		for _, b := range []*blobTable{&d.jobs.payloads, &d.jobs.values} {
			if b.pages.Len()+b.loosePages.Len()+b.loose != 0 {
				t.Errorf("of no jobs %d pages of blobs and %d loose bytes are left", b.pages.Len(), b.loose)
			}
		}
	}
}

// TestSparsePayloads: a few payloads and values that stay do not hold the room of all those that came with them, also
// if only payloads were dropped.
func TestSparsePayloads(t *testing.T) {
	jobs := NewTable(&heapStore{})
	jobs.payloads.maxLoose, jobs.values.maxLoose = 0, 0
	values := map[byte]Value{}
	for id := uint64(1); id <= 50*pageJobs; id++ {
		jobs.Set(&Record{Job: &logv1.Job{Id: id, State: pending, Payload: bytes.Repeat([]byte{byte(id)}, 500)}, Payload: 500})
		if id%pageJobs == 0 {
			values[byte(id/pageJobs)] = jobs.Keep(ValueOf(bytes.Repeat([]byte{byte(id / pageJobs)}, leastLarge)))
		}
	}
	for id := uint64(1); id <= 50*pageJobs; id++ {
		if rec, _ := jobs.Find(id); id%pageJobs != 7 {
			jobs.Drop(rec)
		}
	}
	for range 10 {
		jobs.Sweep()
	}
	sparse := map[*heapRoom]bool{}
	for _, b := range []*blobTable{&jobs.payloads, &jobs.values} {
		for _, p := range b.pages.Values() {
			for _, k := range p.packs {
				if k.Sparse() {
					sparse[k.StoredPayloads.(heapPiece).room] = true
				}
			}
		}
	}
	if len(sparse) > 1 { // one became full while payloads were moved to it
		t.Errorf("%d sparse places are still used", len(sparse))
	}
	jobs.Scan(false, true, func(id uint64, r *Record) bool {
		if bytes.Count(r.Job.Payload, []byte{byte(id)}) != 500 {
			t.Errorf("job %d has lost its payload", id)
		}
		return true
	})
	for fill, v := range values {
		if bytes.Count(jobs.Bytes(v, nil), []byte{fill}) != leastLarge {
			t.Errorf("value %d has changed", fill)
		}
	}
}

// TestRestoredPayloadsArePacked: a snapshot has the final jobs after the others, which is not the order of their IDs.
func TestRestoredPayloadsArePacked(t *testing.T) {
	jobs := NewTable(&heapStore{})
	jobs.payloads.maxLoose = 10_000
	for i, state := range []logv1.State{pending, cancelled} {
		for id := uint64(1 + i); id <= 50*pageJobs; id += 2 {
			jobs.Set(&Record{Job: &logv1.Job{Id: id, State: state, Payload: make([]byte, 100)}, Payload: 100})
			if jobs.payloads.loose > 20_000 {
				t.Fatalf("%d bytes are in memory at job %d", jobs.payloads.loose, id)
			}
		}
	}
}

// TestRetryingJobsHoldNoPayload: their records are decoded and shared, and reading one does not change it.
func TestRetryingJobsHoldNoPayload(t *testing.T) {
	jobs := NewTable(&heapStore{})
	jobs.Set(&Record{Job: &logv1.Job{Id: 1, State: pending, Payload: make([]byte, leastLarge)}, Payload: leastLarge,
		Exclusions: []*logv1.ExclusionRecord{{Worker: "w"}}})
	rec, _ := jobs.Find(1)
	jobs.Scan(false, true, func(uint64, *Record) bool { return true })
	if whole := jobs.Whole(rec); len(whole.Payload) != leastLarge || rec.Job.Payload != nil {
		t.Errorf("%d bytes were read, and the record holds %d", len(whole.Payload), len(rec.Job.Payload))
	}
}

// TestReplacedPayloadsAreFreed: a job that is debounced again and again holds the room of one payload.
func TestReplacedPayloadsAreFreed(t *testing.T) {
	jobs := NewTable(&heapStore{})
	jobs.payloads.maxLoose = 0
	jobs.Set(&Record{Job: &logv1.Job{Id: 1, State: pending}})
	for range 100 {
		jobs.ReplacePayload(1, make([]byte, leastLarge))
	}
	if pieces := len(jobs.payloads.on(0).packs); pieces != 1 || jobs.payloads.loose != 0 {
		t.Errorf("%d pieces are stored, and %d bytes are in memory", pieces, jobs.payloads.loose)
	}
}

// TestFreshPayloads: the newest large payloads are not read back, and an outdated one is never returned.
func TestFreshPayloads(t *testing.T) {
	jobs := NewTable(&heapStore{})
	jobs.payloads.maxLoose = 3 * leastLarge
	set := func(id uint64, payload []byte) {
		jobs.Set(&Record{Job: &logv1.Job{Id: id, State: pending, Payload: payload}, Payload: len(payload)})
	}
	check := func(id uint64, want []byte, cached bool) {
		t.Helper()
		r, _ := jobs.Find(id)
		if got := jobs.Whole(r).Payload; !bytes.Equal(got, want) || (&got[0] == &want[0]) != cached {
			t.Errorf("job %d: payload of %d bytes, starting with %d; cached: %v", id, len(got), got[0], &got[0] == &want[0])
		}
	}
	var payloads [][]byte
	for id := range uint64(5) {
		payloads = append(payloads, bytes.Repeat([]byte{byte(id)}, leastLarge))
		set(id+1, payloads[id])
	}
	for id := range uint64(5) {
		check(id+1, payloads[id], id >= 2)
	}
	for _, next := range [][]byte{payloads[0], []byte("small")} {
		jobs.ReplacePayload(5, next)
		set(5, next)
		check(5, next, true)
	}
}

// TestBorrowedPayloads: only a payload that is a large part of its entry keeps the entry alive.
func TestBorrowedPayloads(t *testing.T) {
	e := &logv1.Enqueue{}
	for _, size := range []int{100, leastLarge, 10 * leastLarge} {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Payload: bytes.Repeat([]byte{1}, size)})
	}
	for _, borrow := range []bool{false, true} {
		data, _ := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: e}}}})
		batch, err := (&BatchReader{Borrow: borrow}).Read(data)
		if err != nil {
			t.Fatal(err)
		}
		clear(data)
		for i, job := range batch.Commands[0].GetEnqueue().Jobs {
			if shared := job.Payload[0] == 0; shared != (borrow && i == 2) {
				t.Errorf("borrow %v: a payload of %d bytes points into the entry: %v", borrow, len(job.Payload), shared)
			}
		}
	}
}

// TestOldestPayloadsArePacked: the newest stay in memory, as their jobs are often claimed at once.
func TestOldestPayloadsArePacked(t *testing.T) {
	jobs := NewTable(&heapStore{})
	jobs.payloads.maxLoose = 10 * pageJobs * 100
	for id := uint64(1); id <= 50*pageJobs; id++ {
		jobs.Set(&Record{Job: &logv1.Job{Id: id, State: pending, Payload: make([]byte, 100)}, Payload: 100})
	}
	for page := range uint64(50) {
		if loose := jobs.payloads.on(page).loose != nil; loose != (page >= 40) {
			t.Errorf("page %d of 50 is in memory: %v", page, loose)
		}
	}
}

// TestWaitingJobsAreSmall: the record of a plain job that waits takes at most 80 bytes.
func TestWaitingJobsAreSmall(t *testing.T) {
	const jobs, users = 100_000, 1_000
	heap := func() int {
		runtime.GC()
		var s runtime.MemStats
		runtime.ReadMemStats(&s)
		return int(s.HeapAlloc)
	}
	names := make([]string, users)
	for i := range names {
		names[i] = fmt.Sprintf("user-%06d", i)
	}
	steps, before, table := make([]byte, 18), heap(), NewTable(nil)
	for id := uint64(1); id <= jobs; id++ {
		table.Set(&Record{Steps: steps, Job: &logv1.Job{Id: id, Kind: "mail.send", Queue: "default", User: names[id%users], State: pending, MaxAttempts: 3,
			EnqueuedMs: 1_700_000_000_000, PlacedMs: 1_700_000_000_000, Place: id}})
	}
	if each := (heap() - before) / jobs; each > 80 {
		t.Errorf("a job takes %d bytes", each)
	} else {
		t.Logf("a job takes %d bytes", each)
	}
	runtime.KeepAlive(table)
}

// TestJobFrames: a job in a snapshot has the bytes that protobuf writes, with any value in any field.
func TestJobFrames(t *testing.T) {
	d := &drawnJobs{t: t, rng: rand.New(rand.NewPCG(1, 0)), jobs: NewTable(nil), want: map[uint64]*logv1.JobRecord{}}
	for id := uint64(1); id <= 40_000; id++ {
		r := d.draw(id, make([]byte, d.rng.IntN(20_000)>>d.rng.IntN(16)))
		if id%2 == 0 { // or too few records would lack all of the rare fields
			r.Job.Prerequisites, r.Job.Limits, r.Job.Lineage, r.Job.Resume = nil, nil, nil, nil
		}
		d.set(r)
	}
	plain := 0
	for _, final := range []bool{false, true} {
		d.jobs.Scan(final, true, func(id uint64, r *Record) bool {
			if !IsPlainRecord(r) {
				return true
			}
			plain++
			want, err := proto.MarshalOptions{Deterministic: true}.Marshal(d.want[id])
			if got := AppendJobRecord(nil, r); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%v is written as\n%x, want\n%x, %v", d.want[id], got, want, err)
			}
			return true
		})
	}
	if plain < 200 {
		t.Errorf("only %d records were written by hand", plain)
	}
}
