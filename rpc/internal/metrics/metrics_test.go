package metrics

import (
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
)

// TestMetricsPage: docs/metrics.md lists all metrics with their labels, all outcomes of ticks, and nothing else.
func TestMetricsPage(t *testing.T) {
	page, err := os.ReadFile("../../../docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	listed := make(map[string]bool)
	for _, row := range regexp.MustCompile("(?m)^\\| `(fairlane_\\w+)` \\| [^|]+ \\| ([^|]*)\\|").FindAllStringSubmatch(string(page), -1) {
		listed[row[1]+" "+strings.NewReplacer("`", "", " ", "").Replace(row[2])] = true
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (`.+`) \\|$").FindAllStringSubmatch(string(page), -1) {
		for reason := range strings.SplitSeq(row[2], ", ") {
			listed[row[1]+" "+strings.Trim(reason, "`")] = true
		}
	}

	known := make(map[string]bool)
	described := make(chan *prometheus.Desc, 100)
	describeMetrics(nil, nil, nil).Describe(described)
	collector(nil).Describe(described)
	close(described)
	parts := regexp.MustCompile(`fqName: "(\w+)".*variableLabels: \{(.*)\}\}`)
	for d := range described {
		found := parts.FindStringSubmatch(d.String())
		known[found[1]+" "+found[2]] = true
	}
	for number := range logv1.TickReason_name {
		why := logv1.TickReason(number)
		if result := fsm.TickResult(why); result != logv1.TickResult_TICK_RESULT_UNSPECIFIED {
			known[explain.TickResult(result)+" "+explain.TickReason(why)] = true
		}
	}
	if !maps.Equal(listed, known) {
		t.Errorf("the page lists\n%v\nthere are\n%v", listed, known)
	}
}
