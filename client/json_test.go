package fairlane

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
)

// TestIntegersKeepTheirDigits: only integers that a float64 would change become a json.Number.
func TestIntegersKeepTheirDigits(t *testing.T) {
	const id = "1305412393043492864"
	for text, want := range map[string]any{
		"7": 7.0, "9007199254740991": 9007199254740991.0, "0.12345678901234568": 0.12345678901234568, "1e18": 1e18,
		"100000000000000000000": 1e20, "9007199254740993": json.Number("9007199254740993"), "-" + id: json.Number("-" + id),
		"18446744073709551615": json.Number("18446744073709551615"), "100000000000000000001": json.Number("100000000000000000001"),
	} {
		for spaces := range 17 { // the scan for digits takes steps
			var got any
			if err := unmarshal([]byte(strings.Repeat(" ", spaces)+text), &got); err != nil || got != want {
				t.Errorf("%s arrived as %#v, %v", text, got, err)
			}
		}
	}
	type inner struct{ Any any }
	type outer struct {
		inner
		ID      int64
		Number  json.Number
		Pointer *inner
		Map     map[string]inner
		List    []any
	}
	got, err := ResultOf[outer](&JobInfo{State: StateSucceeded,
		Result: []byte(`{"Any":1,"ID":` + id + `,"Number":2,"Pointer":{"Any":3},"Map":{"a":{"Any":4}},"List":[null,5,{"a":[6,` + id + `]}]}`)})
	want := outer{inner{1.0}, 1305412393043492864, "2", &inner{3.0}, map[string]inner{"a": {4.0}}, []any{nil, 5.0, map[string]any{"a": []any{6.0, json.Number(id)}}}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, %v", got, err)
	}
}

// TestValuesThatJSONWouldChange are rejected before a job is created.
func TestValuesThatJSONWouldChange(t *testing.T) {
	type text struct{ Text *string }
	bad := "caf\xe9"
	for _, args := range []any{bad, text{&bad}, []any{1, bad}, map[string]int{bad: 1}, json.RawMessage(`"` + bad + `"`), math.NaN(), math.Inf(1)} {
		_, err := NewJob{Kind: "k", Args: args}.message()
		wantErr(t, err, ErrInvalidArgument)
	}
	type unsent struct {
		Escaped json.RawMessage
		Bytes   []byte
		Skipped string `json:"-"`
		private string
	}
	for _, args := range []any{"\uFFFD", `\ufffd`, Raw(bad), unsent{json.RawMessage(`"\ufffd"`), []byte(bad), bad, bad}} {
		if _, err := (NewJob{Kind: "k", Args: args}).message(); err != nil {
			t.Errorf("%#v: %v", args, err)
		}
	}
	if got, err := ResultOf[string](&JobInfo{State: StateSucceeded, Result: []byte(`"` + bad + `"`)}); err == nil {
		t.Errorf("invalid UTF-8 arrived as %q", got)
	}
}

func TestHiddenResultOfATaskWithoutOne(t *testing.T) {
	hidden := &JobInfo{State: StateSucceeded, Redacted: true}
	if _, err := ResultOf[struct{}](hidden); err != nil {
		t.Error(err)
	}
	_, err := ResultOf[string](hidden)
	wantErr(t, err, ErrNotYours)
}
