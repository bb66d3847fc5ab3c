package main

import (
	"bytes"
	"encoding/json"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// maxValueDepth limits the nesting of a printed value, whose indentation grows with it.
const maxValueDepth = 64

// withValues adds the field "value" to each job in the JSON of a response. It is the decoded
// result, which the API has only in base64.
func withValues(m proto.Message, text []byte) ([]byte, error) {
	var jobs []*fairlanev1.Job
	switch m := m.(type) {
	case interface{ GetJob() *fairlanev1.Job }:
		jobs = append(jobs, m.GetJob())
	case interface{ GetJobs() []*fairlanev1.Job }:
		jobs = m.GetJobs()
	default:
		return text, nil
	}
	rest := compacted(text)
	var out []byte
	for _, job := range jobs {
		encoding, value := exportBytes(job.GetResult())
		if encoding != "text" && (encoding != "json" || depthOf(job.GetResult()) > maxValueDepth) {
			continue
		}
		object, err := messageJSON(job)
		if err != nil {
			return nil, err
		}
		field, err := json.Marshal(value)
		if err != nil {
			return nil, err
		}
		object = compacted(object)
		end := bytes.Index(rest, object) + len(object) - len("}")
		out = append(append(append(out, rest[:end]...), `,"value":`...), field...)
		rest = rest[end:]
	}
	return append(out, rest...), nil
}

// compacted removes the random white space from protojson's output.
func compacted(text []byte) []byte {
	var out bytes.Buffer
	_ = json.Compact(&out, text) // it is valid
	return out.Bytes()
}

// depthOf returns the deepest nesting in valid JSON.
func depthOf(text []byte) (deepest int) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	for depth := 0; ; {
		switch token, err := decoder.Token(); {
		case err != nil:
			return deepest
		case token == json.Delim('[') || token == json.Delim('{'):
			depth++
			deepest = max(deepest, depth)
		case token == json.Delim(']') || token == json.Delim('}'):
			depth--
		}
	}
}
