package main

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/client"
)

const (
	// devicesPrefix starts the environment variable with a job's indexes of one resource.
	devicesPrefix = "FAIRLANE_DEVICES_"
	gpuResource   = "gpu"
	cudaVariable  = "CUDA_VISIBLE_DEVICES"
	// noGPUs hides all GPUs. Windows would treat an empty value as unset.
	noGPUs = "-1"
)

// withDevices returns env with the job's devices instead of those of a job around this worker.
func withDevices(env []string, devices map[string][]int) []string {
	env = slices.DeleteFunc(slices.Clone(env), func(variable string) bool { return strings.HasPrefix(variable, devicesPrefix) })
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		env = append(env, devicesPrefix+strings.ToUpper(name)+"="+joinDevices(devices[name], strconv.Itoa))
	}
	return env
}

func joinDevices(indexes []int, name func(index int) string) string {
	names := make([]string, len(indexes))
	for i, index := range indexes {
		names[i] = name(index)
	}
	return strings.Join(names, ",")
}

// gpuNames are the worker's GPUs by index, as CUDA knows them.
type gpuNames []string

// workerGPUs names the worker's count GPUs. visible is its own CUDA_VISIBLE_DEVICES, if isSet.
func workerGPUs(count uint32, visible string, isSet bool) (names gpuNames, err error) {
	if count < 1 || count > fairlane.MaxDevices {
		return nil, usagef("--isolate-gpus needs the number of GPUs, from 1 to %d; add it as in --resource gpu=2", fairlane.MaxDevices)
	}
	if !isSet {
		for i := range int(count) {
			names = append(names, strconv.Itoa(i))
		}
		return names, nil
	}
	for entry := range strings.SplitSeq(visible, ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" || entry[0] == '-' { // CUDA ignores the rest
			break
		}
		if !slices.Contains(names, entry) {
			names = append(names, entry)
		}
	}
	if len(names) < int(count) {
		return nil, usagef("--isolate-gpus: the worker has --resource gpu=%d, but %s=%q names only %d; lower the count, or add GPUs to the variable",
			count, cudaVariable, visible, len(names))
	}
	return names, nil
}

// variable returns the assignment that shows a job only its own GPUs.
func (names gpuNames) variable(devices map[string][]int) string {
	if len(devices[gpuResource]) == 0 {
		return cudaVariable + "=" + noGPUs
	}
	return cudaVariable + "=" + joinDevices(devices[gpuResource], func(index int) string { return names[index] })
}
