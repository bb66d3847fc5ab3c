package fsm

import (
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// setUser changes the settings of a user that are present. A user without any has no record.
func (m *machine) setUser(c *logv1.SetUser, res *logv1.Result) {
	name := c.GetName()
	if res.Refusal = checkUser(name, c.GetSettings()); res.Refusal != nil {
		return
	}
	old, known := m.userSettings.Get(name)
	next := &logv1.UserSettings{}
	if known && !c.GetClear() {
		next = proto.CloneOf(old)
	}
	if c.GetSettings() != nil {
		proto.Merge(next, c.GetSettings())
	}
	switch empty := proto.Size(next) == 0; {
	case empty && known:
		m.userSettings.Delete(name)
		m.bytes -= userSettingsBytes(name)
	case !empty && known:
		m.userSettings.Set(name, next)
	case !empty:
		if res.Refusal = full("user_settings", int64(m.userSettings.Len()), maxUserSettings); res.Refusal != nil {
			return
		}
		m.userSettings.Set(name, next)
		m.bytes += userSettingsBytes(name) // even in a full state: this is how an operator stops a flood
	}
	m.record("set_user", append([]string{"user", name}, settingsOf(next.ProtoReflect(), "")...)...)
	res.Value = &logv1.Result_User{User: next}
}

func checkUser(name string, s *logv1.UserSettings) *logv1.Refusal {
	return firstOf(checkText("name", name, 0, mostName), userBounds.check(s.ProtoReflect()))
}

func userSettingsBytes(name string) int64 { return userSettingsOverhead + int64(len(name)) }

// UserQuota is a user with settings of their own.
type UserQuota struct {
	Name string
	// Settings must not be changed.
	Settings *logv1.UserSettings
	// Jobs and Bytes count the user's unfinished jobs.
	Jobs, Bytes int64
}

func (m *machine) UserQuotas(after string, limit int) (list []UserQuota) {
	m.userSettings.Ascend(after, func(name string, s *logv1.UserSettings) bool {
		if len(list) >= limit {
			return false
		}
		if after == "" || name != after {
			held := m.heldByUser(nil, name)
			list = append(list, UserQuota{Name: name, Settings: s, Jobs: held[heldJobs], Bytes: held[heldJobBytes]})
		}
		return true
	})
	return list
}

// newUsersOf returns how many users a key has introduced in its current minute, and when that began.
func (m *machine) newUsersOf(name string) (n, since int64) {
	k, _ := m.apiKeys.Get(name) // the key that the command was judged by lacks those of this command
	if since = k.GetNewUsersSinceMs(); k.GetNewUsers() == 0 || m.wall < since || m.wall-since >= minutesMillis {
		return 0, m.wall
	}
	return k.GetNewUsers(), since
}

func (m *machine) checkNewUsers(who party) *logv1.Refusal {
	name := who.key.GetName()
	n, _ := m.newUsersOf(name)
	return exceeds("key", name, "max_new_users_per_minute", n+who.plan.numbers().users, 1, who.key.GetQuota().GetMaxNewUsersPerMinute())
}

// introduce counts a new user name against the key that chose it. A user who was never served goes
// first, so a stream of new names could take every turn. Under a limit on their rate, new users are
// therefore treated as just served.
func (m *machine) introduce(d *demand) {
	name := d.key.GetName()
	m.introduced.Set(d.user, name)
	m.ledger.chargeKey(name, &holding{heldUsers: 1}, 1)
	if d.key.GetQuota().GetMaxNewUsersPerMinute() == 0 {
		return
	}
	stored, _ := m.apiKeys.Get(name)
	k := copyKey(stored)
	k.NewUsers, k.NewUsersSinceMs = m.newUsersOf(name)
	k.NewUsers++
	m.apiKeys.Set(name, k)
	for _, line := range [...]string{d.queue, scheduler.Any} {
		m.turns.Set(turn{user: d.user, line: line, fence: uint64(m.LastFence())})
	}
}
