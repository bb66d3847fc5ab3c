package alerts

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// names returns the distinct matches of a pattern's group in some files, split at "|".
func names(t *testing.T, pattern string, globs ...string) (found []string) {
	t.Helper()
	for _, glob := range globs {
		paths, _ := filepath.Glob("../../" + glob)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
				if !strings.HasSuffix(path, "_test.go") {
					found = append(found, strings.Split(match[1], "|")...)
				}
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func TestOneListOfConditions(t *testing.T) {
	want := slices.Sorted(slices.Values(KindsOf("alerts")))
	for where, got := range map[string][]string{
		"the server": names(t, `(?:\bKind: |alert\.Kind\b[^"\n]* = [^"\n]*)"(\w+)"`, "rpc/explain/alerts*.go", "rpc/explain/limits.go"),
		"the manual": names(t, "(?m)^\\| \\[?`(\\w+)`", "docs/alerts.md"),
		"the rules":  names(t, `kind=~?"([\w|]+)"`, "deploy/monitoring/alerts.yml"),
	} {
		if !slices.Equal(got, want) {
			t.Errorf("%s has %v, want %v", where, got, want)
		}
	}
}

// A misspelled metric would make a rule silent, in its unit test too. TestMetricsPage checks that
// the manual lists the real metrics.
func TestRulesUseRealMetrics(t *testing.T) {
	known := names(t, "(?m)^\\| `(fairlane_\\w+)`", "docs/metrics.md")
	for _, name := range names(t, `(fairlane_\w+)`, "deploy/monitoring/*") {
		if !slices.Contains(known, strings.TrimSuffix(name, "_bucket")) {
			t.Errorf("there is no metric %s", name)
		}
	}
}

func TestPrometheusRules(t *testing.T) {
	rules, tested := names(t, `alert: (\w+)`, "deploy/monitoring/alerts.yml"), names(t, `alertname="(\w+)"`, "deploy/monitoring/alerts_test.yml")
	if len(rules) == 0 || !slices.Equal(rules, tested) {
		t.Errorf("the rules are %v, but the tests expect %v", rules, tested)
	}
	testenv.Long(t)
	testenv.Program(t, "promtool", "install Prometheus")
	for _, args := range [][]string{{"check", "rules", "alerts.yml"}, {"test", "rules", "alerts_test.yml"}} {
		cmd := exec.CommandContext(t.Context(), "promtool", args...)
		cmd.Dir = "../../deploy/monitoring"
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}

// In the namespace prod, node a leads and node b is stale. The other cluster has the same names.
const autoscalingTest = `tests:
  - interval: 1m
    input_series:
      - {series: 'fairlane_raft_is_leader{namespace="prod", instance="a"}', values: 1 1 0}
      - {series: 'fairlane_state_bytes{namespace="prod", instance="a"}', values: 9 9 9}
      - {series: 'fairlane_queue_demand{namespace="prod", instance="a", queue="images"}', values: 3 stale 3}
      - {series: 'fairlane_queue_demand{namespace="prod", instance="a", queue="mail"}', values: 20x2}
      - {series: 'fairlane_raft_is_leader{namespace="prod", instance="b"}', values: 0x2}
      - {series: 'fairlane_state_bytes{namespace="prod", instance="b"}', values: 9x2}
      - {series: 'fairlane_queue_demand{namespace="prod", instance="b", queue="images"}', values: 50x2}
      - {series: 'fairlane_raft_is_leader{namespace="staging", instance="b"}', values: 1x2}
      - {series: 'fairlane_state_bytes{namespace="staging", instance="b"}', values: 9x2}
      - {series: 'fairlane_queue_demand{namespace="staging", instance="b", queue="images"}', values: 70x2}
    promql_expr_test:
      - {expr: 'QUERY', eval_time: 0m, exp_samples: [{value: 3}]}
      - {expr: 'QUERY', eval_time: 1m, exp_samples: [{value: 0}]} # the queue has no series
      - {expr: 'QUERY', eval_time: 2m, exp_samples: []} # there is no leader
`

func TestAutoscalingQuery(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "promtool", "install Prometheus")
	queries := names(t, `(?m)^ +query: (.*)`, "docs/howto/autoscaling.md")
	if len(queries) != 1 {
		t.Fatalf("the guide has the queries %q, want one", queries)
	}
	path := filepath.Join(t.TempDir(), "test.yml")
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(autoscalingTest, "QUERY", queries[0])), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

func TestPrometheusConfiguration(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "promtool", "install Prometheus")
	configurations := names(t, "(?s)```yaml\n(rule_files:.*?)```", "docs/monitoring.md")
	if len(configurations) != 1 {
		t.Fatalf("the guide has the configurations %q, want one", configurations)
	}
	// The syntax check does not need the key and the certificate.
	cmd := exec.CommandContext(t.Context(), "promtool", "check", "config", "--syntax-only", "/dev/stdin")
	cmd.Stdin = strings.NewReader(configurations[0])
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
