package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

// report is one whole run.
type report struct {
	Machine machine  `json:"machine"`
	Rounds  int      `json:"rounds"`
	Seconds float64  `json:"seconds"` // of each measurement
	Systems []system `json:"-"`
	// Notes are sentences: what was left out and what failed.
	Notes   []string `json:"notes,omitempty"`
	figures figures
}

// writeJSON prints the report as one object.
func (r *report) writeJSON(w io.Writer) error {
	type figure struct {
		row
		System string   `json:"system"`
		Peer   string   `json:"best_replicated_peer,omitempty"`
		Ratio  float64  `json:"ratio,omitempty"` // to the median of that peer
		Aim    *float64 `json:"aim,omitempty"`   // for the median, in this run
		Met    *bool    `json:"met,omitempty"`
		summary
	}
	out := struct {
		*report
		Versions map[string]string `json:"versions"`
		Figures  []figure          `json:"figures"`
	}{report: r, Versions: make(map[string]string)}
	for _, s := range r.Systems {
		out.Versions[s.name] = s.version
		for _, line := range rows {
			rounds := r.figures[s.name][line.Name]
			if len(rounds) == 0 {
				continue
			}
			f := figure{row: line, System: s.name, summary: summarize(rounds)}
			if isFairlane(s.name) {
				f.Peer, f.Ratio = r.figures.ratio(s.name, line)
			}
			if aim := r.figures.aimOf(s.name, line); aim != 0 {
				met := line.met(f.Median, aim)
				f.Aim, f.Met = &aim, &met
			}
			out.Figures = append(out.Figures, f)
		}
	}
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(out)
}

// writeMarkdown prints the report for people.
func (r *report) writeMarkdown(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\n", r.Machine)
	fmt.Fprintf(&b, "Medians of %d rounds of %gs each, least and most in brackets. All systems took turns on this machine, load included.\n", r.Rounds, r.Seconds)
	for _, g := range groups {
		var shown []system
		for _, s := range r.Systems {
			if s.group == g.name && len(r.figures[s.name]) > 0 {
				shown = append(shown, s)
			}
		}
		if len(shown) == 0 {
			continue
		}
		b.WriteString("\n")
		if g.heading != "" {
			fmt.Fprintf(&b, "%s\n\n", g.heading)
		}
		r.writeTable(&b, shown, g.name)
	}
	b.WriteString("\n")
	for _, s := range r.Systems {
		fmt.Fprintf(&b, "- %s: %s\n", s.name, s.version)
	}
	for _, note := range r.Notes {
		fmt.Fprintf(&b, "- %s\n", note)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// medianRows of docs/performance.md: figures that belong together stand in one cell.
var medianRows = []struct {
	title string
	rows  []string
}{
	{"jobs/s, unary RPCs, 1 + 1 / 16 + 16 / 128 + 128", []string{jobs1, jobs16, jobs128}},
	{"jobs/s, batches of 50", []string{jobsBatch}},
	{"jobs/s, Go SDK, `Enqueue` / `Producer`", []string{jobsPlain, jobsStream}},
	{"enqueue to start, p50 / p99, ms", []string{startP50, startP99}},
	{"enqueue to start, fsync 1 / 2 / 10 ms slower, p50, ms", []string{slowStart1, slowStart2, slowStart10}},
	{"durable enqueue, 1 / 16 / 128 callers, p50, ms", []string{enqueue1, enqueue16, enqueue128}},
	{"token write to read, 1 / 100 / 1,000 answers, p50, ms", []string{tokens1P50, tokens100P50, tokens1000P50}},
	{"the same from a follower", []string{tokens1FollowerP50, tokens100FollowerP50, tokens1000FollowerP50}},
	{"CPU for one answer, % of a core", []string{tokensCPU}},
	{"jobs/s, 16 KiB / 256 KiB payloads", []string{payload16k, payload256k}},
	{"peak memory, 256 KiB payloads, MB", []string{payloadPeak}},
	{"small job's start, alone / beside 256 KiB jobs, p90, ms", []string{smallAlone, smallBeside}},
	{"failover, dead process / unresponsive machine, ms", []string{killP50, freezeP50}},
	{"memory, 200,000 pending jobs, MB", []string{memory200k}},
	{"idle, % of a core", []string{idleCPU}},
	{"memory, 1,000,000 pending jobs, MB", []string{memory1m}},
	{"a claim among them, p50 / p99, ms", []string{claim1m, claim1mP99}},
	{"a backup of them, s", []string{archive1m}},
	{"a killed node is ready, by log / snapshot, s", []string{restart1m, reload1m}},
}

// writeMedians prints the table of docs/performance.md: Fairlane, and the peers that keep a job on several machines.
func (r *report) writeMedians(w io.Writer) error {
	var systems []string
	header, line := "| Measurement |", "|---|"
	for _, name := range append([]string{fairlaneWAL}, replicatedPeers...) {
		if len(r.figures[name]) > 0 {
			systems = append(systems, name)
			header += " " + strings.TrimSuffix(name, " "+storeWAL) + " |"
			line += "---|"
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\n%s\n%s\n", r.Machine, header, line)
	for _, of := range medianRows {
		text, measured := "| "+of.title+" |", false
		for _, system := range systems {
			cells, some := make([]string, len(of.rows)), false
			for i, name := range of.rows {
				line := rows[slices.IndexFunc(rows, func(r row) bool { return r.Name == name })]
				cells[i] = "-"
				if len(r.figures[system][name]) > 0 {
					cells[i], some = number(r.figures.median(system, name), line.decimals), true
				}
			}
			if some {
				text += " " + strings.Join(cells, " / ")
			}
			text += " |"
			measured = measured || some
		}
		if measured {
			b.WriteString(text + "\n")
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// writeTable of some systems of a group. Only queues and results have aims.
func (r *report) writeTable(b *strings.Builder, systems []system, group string) {
	header, line := "| what |", "|---|"
	for _, s := range systems {
		header += " " + s.name + " |"
		line += "---|"
	}
	hasAims := group == groupQueues || group == groupResults
	if hasAims {
		header += " best replicated peer | ratio to it | aim | met |"
		line += "---|---|---|---|"
	}
	fmt.Fprintf(b, "%s\n%s\n", header, line)
	for _, of := range rows {
		if of.group != group || !r.has(systems, of.Name) {
			continue
		}
		fmt.Fprintf(b, "| %s |", of.Title)
		for _, s := range systems {
			fmt.Fprintf(b, " %s |", r.cell(s.name, of))
		}
		if hasAims {
			peer, ratios := r.ratios(systems, of)
			fmt.Fprintf(b, " %s | %s | %s | %s |", peer, ratios, of.aimText(), r.verdict(of))
		}
		b.WriteString("\n")
	}
}

func (r *report) has(systems []system, row string) bool {
	for _, s := range systems {
		if len(r.figures[s.name][row]) > 0 {
			return true
		}
	}
	return false
}

func (r *report) cell(system string, of row) string {
	rounds := r.figures[system][of.Name]
	if len(rounds) == 0 {
		return "-"
	}
	s := summarize(rounds)
	text := number(s.Median, of.decimals)
	if len(rounds) > 1 {
		text += fmt.Sprintf(" (%s-%s)", number(s.Min, of.decimals), number(s.Max, of.decimals))
	}
	return text
}

// ratios of all of Fairlane's systems to the best replicated peer.
func (r *report) ratios(systems []system, of row) (peer, text string) {
	var parts []string
	for _, s := range systems {
		if !isFairlane(s.name) {
			continue
		}
		if name, ratio := r.figures.ratio(s.name, of); name != "" {
			peer = name
			parts = append(parts, strings.TrimPrefix(s.name, "Fairlane ")+" "+number(ratio, 2))
		}
	}
	if len(parts) == 0 {
		return "-", "-"
	}
	return peer, strings.Join(parts, ", ")
}

// verdict says whether the medians reach the aim. It names the systems if the aim applies to several.
func (r *report) verdict(of row) string {
	var parts []string
	own, _ := of.contenders()
	for _, system := range own {
		aim := r.figures.aimOf(system, of)
		if aim == 0 || len(r.figures[system][of.Name]) == 0 {
			continue
		}
		text := "no"
		if of.met(r.figures.median(system, of.Name), aim) {
			text = "yes"
		}
		if len(own) > 1 {
			text = strings.TrimPrefix(system, "Fairlane ") + " " + text
		}
		parts = append(parts, text)
	}
	return cmp.Or(strings.Join(parts, ", "), "-")
}

// number with commas between thousands.
func number(value float64, decimals int) string {
	text := strconv.FormatFloat(value, 'f', decimals, 64)
	whole, fraction, _ := strings.Cut(text, ".")
	for i := len(whole) - 3; i > 0 && whole[i-1] != '-'; i -= 3 {
		whole = whole[:i] + "," + whole[i:]
	}
	if fraction == "" {
		return whole
	}
	return whole + "." + fraction
}
