//go:build !linux

package main

import (
	"errors"
	"os/exec"
)

var errNotHere = errors.New("this works on Linux only")

func tie(*exec.Cmd) {}

func runAs(*exec.Cmd, string, string, string) error { return nil }

func cpuSeconds(int) (float64, error) { return 0, errNotHere }

func reapedCPUSeconds(int) (float64, error) { return 0, errNotHere }

func rssMB(int) (float64, error) { return 0, errNotHere }

func residentMB(int) (float64, error) { return 0, errNotHere }

func writtenKB(int) (float64, error) { return 0, errNotHere }

func children(int) []int { return nil }

func systemNames() (model, kernel string) { return "", "" }
