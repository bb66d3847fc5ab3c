package main

import (
	"context"
	"fmt"
	"strings"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// revokeKey revokes an API key, and says which of its schedules remain.
func (a *app) revokeKey(ctx context.Context, name string) (*fairlanev1.RevokeKeyResponse, error) {
	res, err := call(ctx, a, keysOf, keyService.RevokeKey, &fairlanev1.RevokeKeyRequest{Name: name})
	if err != nil || res.GetScheduleCount() == 0 {
		return res, err
	}
	list := strings.Join(res.GetSchedules(), ", ")
	if more := res.GetScheduleCount() - int64(len(res.GetSchedules())); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	a.note("the schedules of key %s remain, and its quotas still apply to them: %s", name, list)
	a.note("to stop one, run: fairlane schedule delete SCHEDULE")
	return res, nil
}
