package report

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

func (r Report) text() string {
	cost := "none"
	if r.Cost != nil {
		cost = fmt.Sprint(*r.Cost)
	}
	return fmt.Sprintf("%s|%s|%v", cost, r.Limit, r.RetryAfter)
}

func TestParse(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct{ raw, want, problem string }{
		{"", "none||0s", ""},
		{"cost=0", "0||0s", ""},
		{"cost=1\n\n# final\n cost = \"1250\" \n", "1250||0s", ""},
		{"rate_limited=site:a=b, c\nretry_after=1m30s\n", "none|site:a=b, c|1m30s", ""},
		{"rate_limited=llm\nretry_after= 1.5\r\n", "none|llm|1.5s", ""},
		{"rate_limited=llm\nretry_after=\n", "none|llm|0s", ""},
		{"rate_limited=llm\nretry_after=Tue, 01 Jan 2030 00:02:00 GMT", "none|llm|2m0s", ""},
		{"rate_limited=llm\nretry_after=Mon, 01 Jan 2029 00:02:00 GMT", "none|llm|0s", ""},
		{"\uFEFFcost=7\r\n\uFEFFrate_limited=llm\r\n", "7|llm|0s", ""},
		{"\xff\xfec\x00o\x00s\x00t\x00=\x007\x00\r\x00\n\x00", "7||0s", ""},
		{"\xff\xfe\x00\x00c\x00\x00\x00", "none||0s", "UTF-32"},
		{"cost=1,250\nrate_limited=llm", "none|llm|0s", `line 1, "cost=1,250": expected a whole number`},
		{"cost=5\ncost=-1", "5||0s", "line 2"},
		{"cost=1000000000001", "none||0s", "from 0 to 1000000000000"},
		{"cost=5 # tokens", "none||0s", "own line"},
		{"cost=", "none||0s", "whole number"},
		{"cost=\u200b5", "none||0s", "invisible character"},
		{`{"cost": 5}`, "none||0s", "expected cost=NUMBER"},
		{"rate_limited=llm 30s", "none||0s", "on a line retry_after"},
		{"rate_limited=llm\nretry_after=-3", "none|llm|0s", "negative"},
		{"rate_limited=llm\nretry_after=1893456000", "none|llm|0s", "not a timestamp"},
		{"retry_after=3", "none||3s", "without a line rate_limited"},
	} {
		r, err := Parse([]byte(c.raw), now)
		if r.text() != c.want || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%q: got %s and %v, want %s and %q", c.raw, r.text(), err, c.want, c.problem)
		}
	}
}

func TestParseGiveBack(t *testing.T) {
	for _, c := range []struct {
		raw     string
		want    time.Duration
		problem string
	}{
		{"cost=1", 0, ""},
		{"give_back=", time.Second, ""},
		{"give_back=0", time.Second, ""},
		{"give_back=30\r\n", 30 * time.Second, ""},
		{"give_back=1h\ngive_back = '5ms'", 5 * time.Millisecond, ""},
		{"cost=lots\ngive_back=1m", time.Minute, "whole number"},
		{"give_back=\nretry_after=1m", time.Second, "retry_after has no effect"},
		{"give_back", 0, "give_back=DURATION"},
		{"give_back=false", 0, "line 1"},
		{"give_back=-1s", 0, "negative"},
	} {
		r, err := Parse([]byte(c.raw), time.Now())
		if r.GiveBack != c.want || (err == nil) != (c.problem == "") || !strings.Contains(fmt.Sprint(err), c.problem) {
			t.Errorf("%q: got %v and %v, want %v and %q", c.raw, r.GiveBack, err, c.want, c.problem)
		}
	}
}

func TestFile(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	for problem, replace := range map[string]func(path string) error{
		"": func(string) error { return nil },
		"larger than": func(path string) error {
			return os.WriteFile(path, []byte(strings.Repeat("cost=1\n", maxBytes)), 0o600)
		},
		"a regular file": func(path string) error { return syscall.Mkfifo(path, 0o600) },
		"a readable":     func(path string) error { return os.Symlink(os.DevNull, path) },
	} {
		f, err := Create()
		if err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(f.Dir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("the directory is not private: %v, %v", info, err)
		}
		if err := os.Remove(f.Path()); err != nil {
			t.Fatal(err)
		}
		if err := replace(f.Path()); err != nil {
			t.Fatal(err)
		}
		if r, err := f.Read(); r.Cost != nil || (err == nil) != (problem == "") || err != nil && !strings.Contains(err.Error(), problem) {
			t.Errorf("got %s and %v, want nothing and %q", r.text(), err, problem)
		}
		if err := f.Remove(); err != nil {
			t.Error(err)
		}
	}
	if left, _ := os.ReadDir(os.TempDir()); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
