package simulate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Changes are what is otherwise than in the recording.
type Changes struct {
	// Settings of the cluster that are present are changed, from the beginning to the end; nil: none.
	Settings *logv1.Settings
	// Queues whose settings are changed, likewise.
	Queues []*logv1.SetQueue
	// Users whose quotas or weights are changed, likewise.
	Users []*logv1.SetUser
	// Limits whose settings are changed, likewise. A limit that does not exist is created.
	Limits []*logv1.SetLimit
	// Warm is how many affinities recorded and added workers keep, by name; "*": all others.
	Warm map[string]int
	// Memory and Resources replace the memory budget and the counted resources of recorded and
	// added workers by name; "*": of all others.
	Memory    map[string]uint64
	Resources map[string]input.Amounts
	// Lanes of recorded workers by name; "*": of all others.
	Lanes map[string][]*logv1.Lane
	// Workers that are there from the beginning to the end, beside the recorded ones.
	Workers []Worker
	// Count makes an added worker a pool of this many, by name; "*": all others.
	Count map[string]int
	// WithoutRecorded leaves the recorded workers out.
	WithoutRecorded bool
}

// Worker that nobody recorded.
type Worker struct {
	Name  string
	Lanes []*logv1.Lane
}

// Empty tells whether nothing is changed.
func (c *Changes) Empty() bool {
	return c.Settings == nil && len(c.Queues) == 0 && len(c.Lanes) == 0 && len(c.Workers) == 0 && !c.WithoutRecorded &&
		len(c.Users) == 0 && len(c.Memory) == 0 && len(c.Resources) == 0 && len(c.Limits) == 0 && len(c.Warm) == 0 && len(c.Count) == 0
}

// changed returns a worker as the changes make it. An added worker keeps the lanes it was added with.
func (c *Changes) changed(w workerLife) *workerLife {
	if w.session != 0 {
		w.lanes = forWorker(c.Lanes, w.name, w.lanes)
	}
	w.memory, w.resources = forWorker(c.Memory, w.name, w.memory), forWorker(c.Resources, w.name, w.resources)
	w.warm = forWorker(c.Warm, w.name, w.warm)
	return &w
}

func forWorker[T any](changes map[string]T, name string, recorded T) T {
	for _, key := range []string{name, "*"} {
		if value, ok := changes[key]; ok {
			return value
		}
	}
	return recorded
}

// setSettings leaves out who needs an API key. Simulated workers have none, and would be locked out.
func setSettings(s *logv1.Settings) *logv1.Command {
	if s = proto.CloneOf(s); s != nil {
		s.Auth, s.CertificatesNeedKey = nil, nil
	}
	return &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: s}}}
}

// commands that make the changes of settings.
func (c *Changes) commands() (list []*logv1.Command) {
	if c.Settings != nil {
		list = append(list, setSettings(c.Settings))
	}
	for _, l := range c.Limits { // before the queues that name them
		list = append(list, &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: l}})
	}
	for _, q := range c.Queues {
		list = append(list, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: q}})
	}
	for _, u := range c.Users {
		list = append(list, &logv1.Command{Op: &logv1.Command_SetUser{SetUser: u}})
	}
	return list
}

// RefusedError is a change that the machine does not accept.
type RefusedError struct{ What, Why string }

func (e *RefusedError) Error() string { return fmt.Sprintf("%s was rejected: %s", e.What, e.Why) }

// NoServiceTimeError: jobs of a kind ran in the simulation, but never to an end in the recording.
type NoServiceTimeError struct{ Kind string }

func (e *NoServiceTimeError) Error() string {
	return fmt.Sprintf("the trace contains no complete run of kind %q: specify its run time with --run", e.Kind)
}

// Set changes one setting of the cluster: the name of a field of the API, such as max_running_per_user or lease_ms.
func (c *Changes) Set(key, value string) error {
	if c.Settings == nil {
		c.Settings = &logv1.Settings{}
	}
	return setOption(options.Cluster, c.Settings, key, value)
}

// setOption takes the name of an option too, and refuses the fields that the log has only for jobs.
func setOption(scope options.Scope, settings proto.Message, key, value string) error {
	var known []string
	for _, o := range options.In(scope) {
		if key == o.Field || key == o.Name {
			return input.SetField(settings, o.Field, value)
		}
		known = append(known, o.Field)
	}
	slices.Sort(known)
	return fmt.Errorf("unknown setting %q; valid settings are %s", key, strings.Join(known, ", "))
}

// SetUser changes one setting of a user: max_jobs, max_bytes or weight.
func (c *Changes) SetUser(user, key, value string) error {
	change := &logv1.SetUser{Name: user, Settings: &logv1.UserSettings{}}
	c.Users = append(c.Users, change)
	return input.SetField(change.Settings, key, value)
}

// SetMemory changes the memory budget of a worker to a size, or to none with 0; "*" names all others.
func (c *Changes) SetMemory(worker, size string) error {
	bytes, err := input.Quota(size)
	if err != nil {
		return fmt.Errorf("memory %q: %w", size, err)
	}
	if c.Memory == nil {
		c.Memory = map[string]uint64{}
	}
	c.Memory[worker] = uint64(bytes)
	return nil
}

// SetResources replaces the counted resources of a worker, as in gpu=2,nic=1; "*" names all others.
func (c *Changes) SetResources(worker, amounts string) error {
	parsed := input.Amounts{}
	if err := parsed.Set(amounts); err != nil {
		return fmt.Errorf("resources %q: %w", amounts, err)
	}
	if c.Resources == nil {
		c.Resources = map[string]input.Amounts{}
	}
	c.Resources[worker] = parsed
	return nil
}

// SetQueue changes one setting of a queue; the key paused pauses or resumes it.
func (c *Changes) SetQueue(queue, key, value string) error {
	if !scheduler.ValidQueueName(queue) {
		return fmt.Errorf("%q is not a valid queue name", queue)
	}
	if key == "paused" {
		paused, err := strconv.ParseBool(value)
		if err != nil {
			return fmt.Errorf("paused=%q: expected true or false", value)
		}
		c.queue(queue, true).Paused = &paused
		return nil
	}
	q := c.queue(queue, false)
	if q.Settings == nil {
		q.Settings = &logv1.QueueSettings{}
	}
	if key == "limited_by" && value != "" { // each call adds an entry
		value = fsm.JoinLimits(append(fsm.SplitLimits(q.GetSettings().GetLimits().GetLimitedBy()), value))
	}
	return setOption(options.Queue, q.Settings, key, value)
}

// queue finds or makes the change of a queue. A pause is a command of its own: it does not make a queue.
func (c *Changes) queue(name string, pause bool) *logv1.SetQueue {
	for _, q := range c.Queues {
		if q.GetName() == name && pause == (q.Settings == nil) {
			return q
		}
	}
	q := &logv1.SetQueue{Name: name}
	if c.Queues = append(c.Queues, q); !pause {
		q.Settings = &logv1.QueueSettings{}
	}
	return q
}

// SetLanes of a recorded worker; "*" names all others.
func (c *Changes) SetLanes(worker, lanes string) error {
	parsed, err := parseLanes(lanes)
	if err != nil {
		return err
	}
	if c.Lanes == nil {
		c.Lanes = map[string][]*logv1.Lane{}
	}
	c.Lanes[worker] = parsed
	return nil
}

// AddWorker that is there from the beginning to the end.
func (c *Changes) AddWorker(name, lanes string) error {
	parsed, err := parseLanes(lanes)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(c.Workers, func(w Worker) bool { return w.Name == name }) || name == "" {
		return fmt.Errorf("worker %q: each worker needs a unique, non-empty name", name)
	}
	c.Workers = append(c.Workers, Worker{name, parsed})
	return nil
}

// maxPoolWorkers is the default of max_sessions.
const maxPoolWorkers = 100_000

// SetCount makes an added worker a pool of identical ones; "*" names all others.
func (c *Changes) SetCount(worker, count string) error {
	n, err := strconv.Atoi(count)
	if err != nil || n < 1 || n > maxPoolWorkers {
		return fmt.Errorf("count %q: expected 1 to %d", count, maxPoolWorkers)
	}
	if !slices.ContainsFunc(c.Workers, func(w Worker) bool { return w.Name == worker || worker == "*" }) {
		return fmt.Errorf("no added worker is named %q: use a name from --worker", worker)
	}
	if c.Count == nil {
		c.Count = map[string]int{}
	}
	c.Count[worker] = n
	return nil
}

func parseLanes(text string) (list []*logv1.Lane, err error) {
	lanes, _, err := scheduler.ParseLanes(text)
	if err != nil {
		return nil, fmt.Errorf("lanes %q: %w", text, err)
	}
	for _, l := range lanes {
		list = append(list, &logv1.Lane{Chain: l.Chain, Slots: l.Slots, MemoryBytes: l.MemoryBytes, ReservedBytes: l.ReservedBytes})
	}
	return list, nil
}

// changesFile is what a file of changes may say. Values are what the flags of the same meaning take.
type changesFile struct {
	Settings        map[string]any            `toml:"settings"`
	Queue           map[string]map[string]any `toml:"queue"`
	User            map[string]map[string]any `toml:"user"`
	Limit           map[string]map[string]any `toml:"limit"`
	Count           map[string]any            `toml:"count"`
	Warm            map[string]any            `toml:"warm"`
	Memory          map[string]string         `toml:"memory"`
	Resources       map[string]string         `toml:"resources"`
	Lanes           map[string]string         `toml:"lanes"`
	Worker          map[string]string         `toml:"worker"`
	WithoutRecorded bool                      `toml:"without_recorded"`
}

var changesLimit = textfile.Limit{Bytes: 16 << 20, Remedy: "--changes takes a TOML file of changes, so check the path"}

// ReadFile adds the changes that a TOML file says, strictly.
func (c *Changes) ReadFile(path string) error {
	text, err := changesLimit.ReadFile(path)
	if err != nil {
		return err
	}
	var f changesFile
	if err := config.Unmarshal(path, text, &f, func(string) string {
		return "unknown key; valid keys are settings, queue, user, limit, lanes, memory, resources, warm, worker, count and without_recorded"
	}); err != nil {
		return err
	}
	if err := f.addTo(c); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func (f changesFile) addTo(c *Changes) error {
	for _, key := range sorted(f.Settings) {
		if err := c.Set(key, fmt.Sprint(f.Settings[key])); err != nil {
			return err
		}
	}
	c.WithoutRecorded = c.WithoutRecorded || f.WithoutRecorded
	return cmp.Or(
		setEach("queue", f.Queue, c.SetQueue), setEach("user", f.User, c.SetUser), forEach(f.Lanes, c.SetLanes), forEach(f.Worker, c.AddWorker),
		forEach(f.Memory, c.SetMemory), forEach(f.Resources, c.SetResources), setEach("limit", f.Limit, c.SetLimit), forEach(f.Warm, c.SetWarm),
		forEach(f.Count, c.SetCount),
	)
}

// setEach applies the tables of settings of queues, users or limits.
func setEach(what string, tables map[string]map[string]any, set func(name, key, value string) error) error {
	for _, name := range sorted(tables) {
		for _, key := range sorted(tables[name]) {
			if err := set(name, key, valueText(tables[name][key])); err != nil {
				return fmt.Errorf("%s %s: %w", what, name, err)
			}
		}
	}
	return nil
}

// valueText returns a value of a file as its flag takes it, and a list in the log's form of limited_by.
func valueText(v any) string {
	list, ok := v.([]any)
	if !ok {
		return fmt.Sprint(v)
	}
	entries := make([]string, len(list))
	for i, entry := range list {
		entries[i] = fmt.Sprint(entry)
	}
	return fsm.JoinLimits(entries)
}

// forEach applies a table of values by worker.
func forEach[T any](table map[string]T, set func(worker, value string) error) error {
	for _, worker := range sorted(table) {
		if err := set(worker, fmt.Sprint(table[worker])); err != nil {
			return err
		}
	}
	return nil
}
