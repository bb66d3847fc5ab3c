package fsm_test

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func authOf(word string) logv1.Auth {
	return logv1.Auth(logv1.Auth_value["AUTH_"+strings.ToUpper(word)])
}

// secretOf a word, as the machine stores it.
func secretOf(word string) []byte {
	sum := sha256.Sum256([]byte(word))
	return sum[:]
}

func (w words) list(key string) []string {
	if w.pair[key] == "" {
		return nil
	}
	return strings.Split(w.pair[key], ",")
}

func (r *scriptRun) keyCommand(c *logv1.Command, verb, name string, w words) {
	switch verb {
	case "key":
		k := &logv1.ApiKey{Name: name, Queues: w.list("queues"), Kinds: w.list("kinds"), MaxSlots: w.int("slots"), CallsPerSecond: w.int("rate"),
			ExpiresMs: w.millis("expires"), Description: w.pair["desc"], Group: w.pair["group"]}
		if k.AllUsers = w.pair["users"] == "*"; !k.AllUsers {
			k.Users = w.list("users")
		}
		for _, role := range w.list("roles") {
			k.Roles = append(k.Roles, logv1.Role(logv1.Role_value["ROLE_"+strings.ToUpper(role)]))
		}
		put := &logv1.PutKey{Key: with(w, k), FormerExpiresMs: w.millis("former"), CreateOnly: w.has("create"), ChangeOnly: w.has("change")}
		if word, ok := w.pair["secret"]; ok {
			put.Secret = &logv1.Secret{Hash: secretOf(word), Ending: word[max(0, len(word)-4):], ExpiresMs: w.millis("until"), Session: w.has("session")}
		}
		c.Op = &logv1.Command_PutKey{PutKey: put}
	case "revoke":
		revoke := &logv1.RevokeKey{Name: name}
		if word, ok := w.pair["secret"]; ok {
			revoke.Hash = secretOf(word)
		}
		c.Op = &logv1.Command_RevokeKey{RevokeKey: revoke}
	case "use":
		use := &logv1.UseKeys{}
		for i := 0; i+1 < len(w.bare); i += 2 {
			use.Uses = append(use.Uses, &logv1.KeyUse{Name: w.bare[i], AtMs: mustMillis(w.bare[i+1])})
		}
		c.Op = &logv1.Command_UseKeys{UseKeys: use}
	case "note":
		note := &logv1.Note{Action: name}
		for _, about := range w.list("about") {
			k, v, _ := strings.Cut(about, ":")
			note.About = append(note.About, &logv1.Param{Key: k, Value: v})
		}
		c.Op = &logv1.Command_Note{Note: note}
	}
}

func keyText(k *logv1.ApiKey) string {
	if k == nil {
		return "revoked"
	}
	var roles []string
	for _, role := range k.GetRoles() {
		roles = append(roles, strings.ToLower(strings.TrimPrefix(role.String(), "ROLE_")))
	}
	out := k.GetName() + " " + strings.Join(roles, ",")
	add := func(name, value string) {
		if value != "" && value != "0" {
			out += " " + name + "=" + value
		}
	}
	if k.GetAllUsers() {
		add("users", "*")
	}
	add("users", strings.Join(k.GetUsers(), ","))
	add("queues", strings.Join(k.GetQueues(), ","))
	add("kinds", strings.Join(k.GetKinds(), ","))
	add("slots", strconv.FormatInt(k.GetMaxSlots(), 10))
	add("rate", strconv.FormatInt(k.GetCallsPerSecond(), 10))
	add("expires", strconv.FormatInt(k.GetExpiresMs(), 10))
	add("group", k.GetGroup())
	for _, s := range k.GetSecrets() {
		out += " .." + s.GetEnding()
		if s.GetSession() {
			out += "(session)"
		}
		add("until", strconv.FormatInt(s.GetExpiresMs(), 10))
	}
	add("by", k.GetCreatedBy())
	add("used", strconv.FormatInt(k.GetLastUsedMs(), 10))
	return out
}

// keyQuery answers what a script asks about keys; false: it is another question.
func (r *scriptRun) keyQuery(verb string, w words) bool {
	switch verb {
	case "keys":
		r.m.Keys("", func(k *logv1.ApiKey) bool {
			r.printf("%s%s", keyText(k), map[bool]string{true: " ended"}[r.m.KeyEnded(k)])
			return true
		})
	case "secret":
		k, s := r.m.KeyOf(sha256.Sum256([]byte(w.bare[0])))
		r.printf("%s: key %q, ..%s", w.bare[0], k.GetName(), s.GetEnding())
	case "audit":
		index, place, _ := strings.Cut(w.pair["before"], "/")
		var before [2]uint64
		if index != "" {
			before = [2]uint64{mustUint(index), mustUint(place)}
		}
		left := w.int("limit")
		r.m.Audit(before[0], uint32(before[1]), func(a *logv1.AuditRecord) bool {
			out := fmt.Sprintf("%d/%d at %d by %q %s", a.GetIndex(), a.GetPlace(), a.GetAtMs(), a.GetBy(), a.GetAction())
			for _, p := range a.GetAbout() {
				out += fmt.Sprintf(" %s=%s", p.GetKey(), p.GetValue())
			}
			r.printf("%s", out)
			left--
			return left != 0
		})
	case "own":
		c := r.m.Own(w.pair["queue"], w.bare)
		r.printf("own scheduled=%d pending=%d running=%d", c.GetScheduled(), c.GetPending(), c.GetRunning())
	case "auth":
		r.printf("%v", r.m.Auth())
	case "by":
		for _, name := range w.bare {
			r.printf("%s by %q", name, r.m.SessionBy(fsm.SessionID(r.session(name))))
		}
	default:
		return false
	}
	return true
}
