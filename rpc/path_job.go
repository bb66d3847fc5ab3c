package rpc

import (
	"net/http"
	"strconv"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// pathJob returns the job that the path of a plain HTTP request names or, with current, its latest retry.
func (s *server) pathJob(r *http.Request, current bool) (uint64, error) {
	id, err := jobNumber("id", r.PathValue("id"))
	for err == nil && current {
		var res *v1.GetResponse
		if res, err = getJob.serve(r.Context(), s, &v1.GetRequest{Id: id, Current: true, AllowDropped: true}); err != nil {
			return 0, rpcerr.Relayed(err)
		}
		job := res.GetJob()
		if id, current = job.GetId(), job.GetRetriedAs() != 0; current { // the leader runs an older release
			id = job.GetRetriedAs()
		}
	}
	return id, err
}

func queryBool(name, value string) (bool, error) {
	set, err := strconv.ParseBool(value)
	if err != nil {
		return false, rpcerr.New(rpcerr.InvalidArgument, "field", name, "value", strconv.Quote(value), "want", "specify true or false")
	}
	return set, nil
}
