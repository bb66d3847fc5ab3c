package joblist

import (
	"reflect"
	"strings"
	"testing"
)

func read(t *testing.T, text, fields string) (*List, error) {
	return Read(t.Context(), strings.NewReader(text), Options{Fields: strings.Fields(fields), Check: func(*Job) error { return nil }})
}

func TestSpellingsOfOneList(t *testing.T) {
	want := []Job{{User: "ana", Queue: "default"}, {ArrivalMs: 1500, RunMs: 90_000_000, User: "ben", Queue: "default", Needs: "gpu=8", MemoryBytes: 2 << 30}}
	for text, fields := range map[string]string{
		"at_ms,user,run_ms,gpus,memory,extra\n0,ana,0,0,,x\n1500,ben,9e7,8.0,2GiB,y":                                          "",
		"Arrival (s);User name;runTimeHours;num_gpu;memory_mib\r\n1700000001.5;ben;25;8;2048\r\n1700000000;ana;0;;0\r\n":      "",
		"Submit|User|Elapsed|needs|mem\n2026-01-01 00:00:00|ana|00:00:00||\n2026-01-01 01:00:01.5+01|ben|1-01:00:00|gpu=8|2G": "",
		"at,user,start_h,end_h,gpu,mem\n2026-01-01,ana,3,3,0,0\n2026-01-01T00:00:01.500Z,ben,5,30,8,2Gi":                      "",
		"t,user,team,d,g,m,queue\n0,x,ana,0,0,0,17\n1.5,x,ben,1500,8,2,4":                                                     "arrival=t:s user=team run=d:m needs.gpu=g memory=m:GiB queue=",
		`{"at_s":0,"user":"ana","run":0,"cost":null}
		{"at_s":1.5,"user":"ben","run":"1d1h","needs":{"gpu":8},"memory_gb":2,"tags":[1]}`: "",
	} {
		list, err := read(t, text, fields)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		list.Jobs[0].Line, list.Jobs[1].Line = 0, 0
		if !reflect.DeepEqual(list.Jobs, want) {
			t.Errorf("%s: %+v", text, list.Jobs)
		}
	}
}

func TestFaults(t *testing.T) {
	for _, c := range [][3]string{
		{"at_s,run_s\n", "", "no jobs"},
		{"at_s;run_s\n0;3.600", "", "could separate thousands"},
		{"when,run_s\n1,1", "", "--field arrival=COLUMN"},
		{"at_s,start_s\n1,1", "", "--field run=COLUMN"},
		{"at,duration\n0,1", "", "--field 'arrival=at:s' --field 'run=duration:s'"},
		{"at_s,run_s,duration\n1,1,1", "", "could both be"},
		{"at_s,run_s,queue\n1,1,30", "", "--field queue="},
		{"at_s,run_s\n1,1", "user=team", `no column "team"`},
		{"at_s,run_s\n1,1", "gpus=x", "the fields are"},
		{"at_s,run_s\n1,1\n2,\n3,-1\n4,NaN", "", "(3 of 4), pass --skip-invalid"},
		{"at_s,run_s\n1700000000000,1", "", "check the unit"},
		{"at,run_s\n01/02/2026,1", "", "timestamp such as"},
		{"at_s,run_s,gpus\n1,1,0.5", "", "whole number"},
		{"at_s,start_s,end_s\n1,3,2", "", "ends before"},
	} {
		if _, err := read(t, c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: %v", c, err)
		}
	}
}
