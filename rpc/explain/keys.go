package explain

import (
	"strconv"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// keyWords are those of commands about API keys and the audit record. No hash of a secret is shown.
func keyWords(c *logv1.Command) (string, bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutKey:
		return putKey(op.PutKey), true
	case *logv1.Command_RevokeKey:
		if len(op.RevokeKey.GetHash()) > 0 {
			return "revoke one secret of API key " + name(op.RevokeKey.GetName()), true
		}
		return "revoke API key " + name(op.RevokeKey.GetName()), true
	case *logv1.Command_UseKeys:
		return "record use of API keys: " + list(each(op.UseKeys.GetUses(), func(u *logv1.KeyUse) string { return name(u.GetName()) })), true
	case *logv1.Command_Note:
		return "add to the audit log: " + actionWords(op.Note.GetAction(), op.Note.GetAbout()), true
	}
	return "", false
}

func putKey(p *logv1.PutKey) string {
	key := p.GetKey()
	if p.GetSecret().GetSession() && len(key.GetRoles()) == 0 {
		return "sign in to the dashboard with API key " + name(key.GetName())
	}
	line := "put API key " + name(key.GetName())
	if len(key.GetRoles()) > 0 {
		line += " with roles " + strings.Join(each(key.GetRoles(), func(r logv1.Role) string {
			return strings.ToLower(strings.TrimPrefix(r.String(), "ROLE_"))
		}), ", ")
		for _, limit := range []struct {
			what  string
			names []string
		}{{"users", key.GetUsers()}, {"queues", key.GetQueues()}, {"kinds", key.GetKinds()}} {
			if len(limit.names) > 0 {
				line += "; " + limit.what + " " + list(each(limit.names, name))
			}
		}
		if key.GetPrefix() != "" {
			line += "; prefix " + name(key.GetPrefix())
		}
		if key.GetAllowChildren() {
			line += "; can enqueue children"
		}
		if key.GetAllowPause() {
			line += "; can pause its queues"
		}
		quota := key.GetQuota().ProtoReflect()
		for i, fields := 0, quota.Descriptor().Fields(); i < fields.Len(); i++ {
			if field := fields.Get(i); quota.Has(field) {
				line += "; " + string(field.Name()) + " " + quota.Get(field).String()
			}
		}
		if key.GetMaxSlots() > 0 {
			line += "; at most " + strconv.FormatInt(key.GetMaxSlots(), 10) + " slots"
		}
	}
	if p.GetSecret() != nil {
		line += "; with a new secret"
	}
	return line
}

// Audit puts into words what an operator did, for example: pause queue (queue mail).
func Audit(r *logv1.AuditRecord) string {
	return cut(actionWords(r.GetAction(), r.GetAbout()), mostLine)
}

func actionWords(action string, about []*logv1.Param) string {
	line := strings.ReplaceAll(action, "_", " ")
	if len(about) > 0 {
		line += " (" + list(each(about, func(p *logv1.Param) string {
			return strings.ReplaceAll(p.GetKey(), "_", " ") + " " + name(p.GetValue())
		})) + ")"
	}
	return line
}

// Auth is the word for whether callers need a key.
func Auth(a logv1.Auth) string {
	if a == logv1.Auth_AUTH_UNSPECIFIED {
		a = logv1.Auth_AUTH_OFF
	}
	return strings.ToLower(strings.TrimPrefix(a.String(), "AUTH_"))
}
