package main

import (
	"strings"
	"testing"
)

func TestSharesOfAQueueThatFollowsTheCluster(t *testing.T) {
	t.Parallel()
	k := startFlow(t)
	k.as("root", exitOK, words("cluster settings set default_mode=share")...)
	k.make("root", "outsider", "--role", "client", "--user", "zoe")
	k.work("hand", "--kind", "a", "--", "true")
	k.as("web", exitOK, words("enqueue a --user ana")...)
	k.await("ana 1 100.0% 100.0%", "queue", "users", "default")
	k.says("ops", exitOK, words("queue users default"), "ana 1 100.0% 100.0%", "not only this one")
	k.says("ops", exitOK, words("queue users default -o json"), "not only this one")
	if text := k.says("outsider", exitOK, words("queue users default"), "100.0% 100.0%", "not only this one"); strings.Contains(text, "ana") {
		t.Errorf("another user is named: %s", text)
	}

	k.work("hand", "--kind", "b", "--lanes", "default:1", "--", "true")
	k.as("web", exitOK, words("enqueue b --user ben")...)
	k.await("only lanes that name this queue", "queue", "users", "default")
	k.says("ops", exitOK, words("queue users default"), "ben 1 100.0% 100.0%", "only lanes that name this queue")
}

func TestWeightWithoutEffectWarns(t *testing.T) {
	t.Parallel()
	k := startFlow(t)
	k.make("root", "both", "--role", "admin", "--role", "client", "--user", "*")
	if text := k.says("ops", exitOK, words("user set ana --weight 1 --max-jobs 9")); strings.Contains(text, "warning") {
		t.Error(text)
	}
	for _, step := range []struct{ command, remedy string }{
		{"limit set each --per user --max-running 1", "queue set QUEUE --mode share"},
		{"queue set images --mode share", ""},
		{"queue set images --mode fifo", "queue set QUEUE --mode share"},
		{"limit set llm --max-running 1", ""},
		{"enqueue k --user ana --queue mail", "queue set mail --mode share"},
		{"queue set mail --mode share", ""},
		{"queue set mail --mode default", "queue set mail --mode share"},
		{"enqueue k --user ana --queue mail --limit llm", ""},
		{"cluster settings set --single-user", "cluster settings set multi_user=true default_mode=share"},
		{"cluster settings set multi_user=true default_mode=share", ""},
		{"queue set mail --mode fifo", "queue set mail --mode share"},
	} {
		k.as("both", exitOK, words(step.command)...)
		text := k.says("ops", exitOK, words("user set ana --weight 4"), "weight 4")
		if _, remedy, _ := strings.Cut(text, ": run fairlane "); remedy != step.remedy {
			t.Errorf("after %q, want the remedy %q: %s", step.command, step.remedy, text)
		}
	}
}
