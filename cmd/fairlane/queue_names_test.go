package main

import "testing"

func TestQueueNamesWithHyphensAndDots(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	k.make("root", "app", "--role", "client", "--queue", "high-priority", "--queue", "mail.outbound")
	k.make("root", "pool", "--role", "worker", "--queue", "high-priority", "--queue", "mail.outbound")
	k.says("root", exitOK, words("limit set smtp --max-running 1 --queue mail.outbound"))
	k.says("root", exitOK, words("queue set mail.outbound --limit smtp"))
	k.work("pool", "--memory", "1GiB", "--lanes", "high-priority>mail.outbound:2@1MiB..2MiB", "--", "sh", "-c", `echo "ran in $FAIRLANE_QUEUE"`)
	k.keys["ops"] = k.keys["root"]
	k.await("high-priority>mail.outbound", "worker", "list")
	for _, queue := range []string{"high-priority", "mail.outbound"} {
		k.says("app", exitOK, words("enqueue k --wait --queue "+queue), "ran in "+queue)
		k.says("app", exitOK, words("job list --state succeeded --queue "+queue), queue)
		k.says("app", exitOK, []string{"schedule", "put", queue, "--spec", "@daily", "--kind", "k", "--queue", queue})
	}
	k.says("app", exitFailed, words("enqueue k --queue mail-outbound"), "OUTSIDE_KEY")

	k.make("root", "mail", "--role", "client", "--prefix", "mail.")
	k.says("mail", exitOK, words("enqueue k --queue mail.inbound"))
	k.says("mail", exitFailed, words("enqueue k --queue mail_inbound"), "OUTSIDE_KEY")

	for _, queue := range []string{".", "..", "-a", "a-", "a."} {
		k.says("root", exitFailed, words("enqueue k --queue="+queue), "neither starts nor ends with a hyphen or dot")
	}
}
