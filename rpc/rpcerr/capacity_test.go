package rpcerr

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func messageOf(reason logv1.Reason, pairs ...string) string {
	refusal := &logv1.Refusal{Reason: reason}
	for i := 0; i < len(pairs); i += 2 {
		refusal.Params = append(refusal.Params, &logv1.Param{Key: pairs[i], Value: pairs[i+1]})
	}
	return Refused(refusal).Message()
}

// Every limit that the state machine's source names has its own advice, and a setting that the
// advice recommends exists.
func TestRecommendedSettingsExist(t *testing.T) {
	limits := map[string]bool{"job_shapes": true, "job_shapes_per_user": true}
	files, _ := filepath.Glob("../../fsm/*.go")
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range regexp.MustCompile(`(?:\bfull\(|STATE_FULL, "limit", )"(\w+)"`).FindAllSubmatch(source, -1) {
			limits[string(found[1])] = true
		}
	}
	if !limits["api_keys"] || !limits["backlog"] {
		t.Fatalf("the search for limits finds only %v", limits)
	}
	settings := (&v1.Settings{}).ProtoReflect().Descriptor().Fields()
	for limit := range limits {
		message := messageOf(logv1.Reason_REASON_STATE_FULL, "limit", limit, "value", "5", "most", "5")
		advice := regexp.MustCompile(`settings set (\w+)=`).FindStringSubmatch(message)
		if strings.Contains(message, "Retry later") || advice != nil && settings.ByName(protoreflect.Name(advice[1])) == nil {
			t.Errorf("%s: no advice, or a setting that does not exist: %s", limit, message)
		}
	}
}

func TestCapacitySentences(t *testing.T) {
	quota := func(of, name, quota string, more ...string) string {
		return messageOf(logv1.Reason_REASON_QUOTA_EXCEEDED, append([]string{"of", of, "name", name, "quota", quota, "value", "5", "most", "5"}, more...)...)
	}
	reserve := messageOf(logv1.Reason_REASON_STATE_FULL, "limit", "max_jobs", "value", "95", "most", "100", "reserve", "5", "of", "key", "name", "web", "held", "90", "little", "1")
	for _, c := range [][2]string{
		{quota("user", "ana", "max_jobs"), "user ana has 5 of at most 5 unfinished jobs (max_jobs)"},
		{quota("user", "", "max_jobs"), "fairlane user set '' --max-jobs 10."},
		{quota("user", "a'; rm x", "max_jobs"), `fairlane user set 'a'\''; rm x' --max-jobs 10.`},
		{quota("user", "-a", "max_jobs"), "fairlane user set --max-jobs 10 -- '-a'."},
		{quota("queue", "q", "max_bytes"), "fairlane queue set q --max-bytes SIZE."},
		{quota("key", "web", "max_new_users_per_minute"), "An admin can raise the quota: fairlane key set web --max-new-users-per-minute 10."},
		{quota("key", "web", "max_sessions", "expires_in_ms", "61001"), "the first session expires in 1m2s"},
		{messageOf(logv1.Reason_REASON_OUTSIDE_KEY, "key", "k", "field", "slots", "value", "2", "want", "1", "expires_in_ms", "0"), "the first one expires in 1s"},
		{reserve, "The last 5 are reserved for those who hold at most 1, and API key web holds 90. Nothing was changed. fairlane cluster usage"},
	} {
		if !strings.Contains(c[0], c[1]) || strings.Contains(c[0], "?") {
			t.Errorf("no %q in %s", c[1], c[0])
		}
	}
}
