package main

import (
	"strings"
	"testing"
)

func TestClientDeletionsAreAudited(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	k.make("root", "wiki", "--role", "client", "--prefix", "wiki_")
	finished := func() string {
		out, _ := k.as("wiki", exitOK, words("enqueue k --queue wiki_pages")...)
		k.as("wiki", exitOK, "job", "cancel", strings.TrimSpace(out))
		return strings.TrimSpace(out)
	}
	first, second := finished(), finished()
	k.as("wiki", exitOK, "job", "delete", first, "--yes")
	k.as("wiki", exitOK, words("job delete --all-matching --queue wiki_pages --yes")...)
	k.as("wiki", exitOK, words("schedule put wiki_s --spec @daily --kind k --queue wiki_pages")...)
	k.as("wiki", exitOK, words("schedule delete wiki_s --yes")...)
	k.says("root", exitOK, words("audit"), "wiki delete_job", "job "+first, "wiki delete_many", "first "+second, "wiki delete_schedule")

	for range 100 {
		k.as("wiki", exitOK, "job", "delete", finished(), "--yes")
	}
	text := k.says("root", exitOK, words("audit --limit 1000"), "root put_key")
	if n := strings.Count(text, "wiki delete_"); n != 100 {
		t.Errorf("the key has %d entries, want its latest 100", n)
	}
}
