package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestJSONHasTheDecodedResult(t *testing.T) {
	deep := strings.Repeat("[", maxValueDepth+1) + strings.Repeat("]", maxValueDepth+1)
	results := [][2]string{
		{`{"id": 12345678901234567891, "x": [1]}` + "\n", `{"id":12345678901234567891,"x":[1]}`}, {"done\n", `"done\n"`}, {"done\n", `"done\n"`},
		{"null", "null"}, {"", ""}, {"\x89PNG\x00", ""}, {deep, ""}, {`"\u001b"`, `"\u001b"`},
	}
	list := &fairlanev1.ListPrerequisitesResponse{}
	for _, result := range results {
		list.Jobs = append(list.Jobs, &fairlanev1.Job{Result: []byte(result[0]), Labels: map[string]string{"result": "}"}})
	}
	var out bytes.Buffer
	var got struct {
		Jobs []struct {
			Result []byte
			Value  json.RawMessage
		}
	}
	if err := printLine(&out, list); err != nil || json.Unmarshal(out.Bytes(), &got) != nil || len(got.Jobs) != len(results) {
		t.Fatalf("%v: %s", err, &out)
	}
	for i, job := range got.Jobs {
		if string(job.Result) != results[i][0] || string(job.Value) != results[i][1] {
			t.Errorf("%q: result %q, value %s", results[i][0], job.Result, job.Value)
		}
	}
}
