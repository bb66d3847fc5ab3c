package calendar

import (
	"errors"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestDeprecatedNames(t *testing.T) {
	const hour = 3_600_000
	hourly := &logv1.Schedule{Name: "hourly", Spec: "0 * * * *", Zone: "UTC"}
	if _, next, err := Anchor(DefinitionOf(hourly, 0), hour+1); err != nil || next != 2*hour {
		t.Errorf("next time %d, %v", next, err)
	}
	half := func(n int64) int64 { return n / 2 }
	_, grid, err := Put(hourly, nil, hour+1, half)
	if err != nil {
		t.Fatal(err)
	}
	if next, ok := grid.Next(2 * hour); !ok || next != 3*hour {
		t.Errorf("next time %d, %v", next, ok)
	}
	if offset := Offset("hourly", 1000, hour, false, half); offset <= 0 || offset >= 1000 {
		t.Errorf("offset %d", offset)
	}
	if KeepsGrid(hourly, &logv1.Schedule{Spec: "1 * * * *", Zone: "UTC"}) {
		t.Error("another spec keeps the grid")
	}
	var invalid *FieldError
	if _, err := Parse(Definition{Spec: "never"}); !errors.As(err, &invalid) {
		t.Errorf("an invalid spec: %v", err)
	}
}
