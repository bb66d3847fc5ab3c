package main

import (
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/history"
)

func init() {
	attachHistory = func(m *fsm.Machine) func(int64) {
		store := history.New(startMillis)
		m.Observe(store.Observe)
		return store.Applied
	}
}
