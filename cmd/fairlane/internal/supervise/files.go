package supervise

// FileVariable is the environment variable with the path of the command's report file, whose
// directory has a name that starts with FileDirPrefix. The supervisor removes both if the worker dies.
const (
	FileVariable  = "FAIRLANE_REPORT"
	FileDirPrefix = "fairlane-report-"
)

// SocketVariable is the environment variable with the path of the attempt's socket. The socket is
// beside the report file, or else in a directory whose name starts with SocketDirPrefix.
const (
	SocketVariable  = "FAIRLANE_RUN"
	SocketDirPrefix = "fairlane-run-"
)
