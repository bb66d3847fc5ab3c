package main

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// dataFlag lets verbs call the node on this machine through its socket.
func (a *app) dataFlag(verbs ...*cobra.Command) {
	for _, verb := range verbs {
		verb.Flags().StringVar(&a.data, "data", "", "data `directory` of a node on this machine; connect through its Unix socket as an admin, without an API key")
	}
}

// credentials are what the calls of a verb show; both empty: nothing.
type credentials struct {
	key     string
	keyFile string // that the key is read from
}

// findCredentials decides with which key, or through which socket, the nodes are called. given tells who gave each setting. A data directory that
// a variable or the file names counts when nothing else was said.
func (a *app) findCredentials(given []config.Resolved) error {
	origin := func(flag string) string {
		i := slices.IndexFunc(given, func(r config.Resolved) bool { return r.Flag == flag })
		return given[i].Origin
	}
	sockets, found := socketsIn(a.data)
	if a.data != "" && origin("data") == "--data" {
		if origin("endpoints") == "--endpoints" {
			return usagef("--data and --endpoints cannot be used together")
		}
		a.endpoints = sockets
		return nil
	}
	for i, address := range a.endpoints {
		bare, key := apikey.CutAddress(address)
		if key != "" {
			if a.shows.key != "" && a.shows.key != key {
				a.note("warning: %s: the addresses contain different API keys, and the last is sent to all of them; remove all but one", origin("endpoints"))
			}
			a.shows.key, a.endpoints[i] = key, bare
		}
	}
	where := origin("endpoints")
	if variable, _ := a.env(apikey.Variable); a.shows.key == "" && textfile.Plain(variable) != "" && origin("api-key-file") != "--api-key-file" {
		a.shows.key, where = variable, apikey.Variable
	}
	if a.shows.key != "" {
		a.shows.keyFile = ""
	} else if a.shows.keyFile != "" {
		where = origin("api-key-file")
	}
	var err error
	if a.keys, err = apikey.New(a.shows.key, a.shows.keyFile); err != nil {
		return usagef("%s: %w", where, err)
	}
	if a.data != "" && found && a.keys == nil && origin("endpoints") == "default" {
		a.endpoints = sockets
	}
	return nil
}

// socketsIn a data directory, or in those of a development cluster below it, and whether they are there. A socket itself will do.
func socketsIn(dir string) (addresses []string, found bool) {
	isSocket := func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Mode()&os.ModeSocket != 0
	}
	path := filepath.Join(dir, serverpkg.AdminSocket)
	if isSocket(dir) {
		path = dir
	}
	if isSocket(path) {
		return []string{endpoint.Socket(path)}, true
	}
	for _, below := range []string{"n1", "n2", "n3", "n4", "n5", "n6", "n7"} {
		if one := filepath.Join(dir, below, serverpkg.AdminSocket); isSocket(one) {
			addresses = append(addresses, endpoint.Socket(one))
		}
	}
	if len(addresses) > 0 {
		return addresses, true
	}
	return []string{endpoint.Socket(path)}, false
}
