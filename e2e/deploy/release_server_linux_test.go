package deploy

import (
	"debug/macho"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
)

// These parts of TestRelease cover the wheels and npm packages that contain the binary.

type platform struct {
	name, npmOS, suffix string
	pip                 []string // tags of machines that must get its wheel
}

var platforms = []platform{
	{"linux-amd64", "linux", "", []string{"manylinux2014_x86_64", "manylinux_2_17_x86_64", "musllinux_1_1_x86_64"}},
	{"linux-arm64", "linux", "", []string{"manylinux2014_aarch64", "manylinux_2_17_aarch64", "musllinux_1_1_aarch64"}},
	{"darwin-amd64", "darwin", "", []string{"macosx_15_0_x86_64"}},
	{"darwin-arm64", "darwin", "", []string{"macosx_15_0_arm64"}},
	{"windows-amd64", "win32", ".exe", []string{"win_amd64"}},
}

func (p platform) binary() string { return "fairlane-" + p.name + p.suffix }

func npmCPU(architecture string) string { return strings.Replace(architecture, "amd64", "x64", 1) }

func builtPlatforms() []platform {
	chosen := strings.Fields(strings.ReplaceAll(os.Getenv("PLATFORMS"), ",", " "))
	return slices.DeleteFunc(slices.Clone(platforms), func(p platform) bool { return len(chosen) > 0 && !slices.Contains(chosen, p.name) })
}

func TestUnknownPlatformIsRejected(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "release")
	_, err := run("env", "GO=false", "PLATFORMS=linux-amd64 linux-x64", "../../deploy/release.sh", dir)
	contains(t, fmt.Sprint(err), "exit status 2", "unknown platform linux-x64")
	for _, p := range platforms {
		contains(t, fmt.Sprint(err), " "+p.name)
	}
}

// testPlatformPackages lets pip and npm choose from all packages as if they ran on each platform.
func (d downloads) testPlatformPackages(t *testing.T) {
	const pip = `
		pip install --quiet --no-index --find-links . --only-binary :all: --platform "$1" --target "$2" "fairlane[server]"
		cmp "$3" "$2/bin/fairlane$4"
		test -x "$2/bin/fairlane$4"
		for file in LICENSE THIRD_PARTY_NOTICES; do cmp $file "$2"/fairlane_server-*.dist-info/licenses/$file; done`
	// The overrides stand in for a registry.
	const npm = `
		release=$PWD version=$6
		cd "$3"
		echo {} >package.json
		for file in "$release"/fairlane-server-*-*-"$version.tgz"; do
			name=${file##*/fairlane-}
			npm pkg set "overrides.@fairlane/${name%-*}=file:$file"
		done
		npm install --offline --os "$1" --cpu "$2" "$release/fairlane-server-$version.tgz"
		test "$(echo node_modules/@fairlane/server-*)" = "node_modules/@fairlane/server-$1-$2"
		cmp "$release/$4" node_modules/.bin/fairlane
		cd node_modules/@fairlane/server-*
		test -x "bin/fairlane$5"
		for file in LICENSE THIRD_PARTY_NOTICES; do cmp $file "$release/$file"; done`
	venv := t.TempDir()
	must(t, "python3", "-m", "venv", venv)
	for _, p := range builtPlatforms() {
		_, architecture, _ := strings.Cut(p.name, "-")
		for _, tag := range p.pip {
			d.shell(t, "PATH="+venv+"/bin:$PATH"+pip, tag, t.TempDir(), p.binary(), p.suffix)
		}
		d.shell(t, npm, p.npmOS, npmCPU(architecture), t.TempDir(), p.binary(), p.suffix, buildinfo.Version)
		if p.npmOS == "darwin" {
			_, machine, _ := strings.Cut(p.pip[0], "_0_")
			d.shell(t, fmt.Sprintf("ls fairlane_server-*-macosx_%d_0_%s.whl", minimumMacOS(t, filepath.Join(d.dir, p.binary())), machine))
		}
	}
}

// minimumMacOS returns the major version that the linker recorded.
func minimumMacOS(t *testing.T, path string) uint32 {
	const buildVersion = 0x32 // LC_BUILD_VERSION: command, size, platform, minimum version
	file, err := macho.Open(path)
	check(t, err)
	defer file.Close()
	for _, load := range file.Loads {
		if raw := load.Raw(); file.ByteOrder.Uint32(raw) == buildVersion {
			return file.ByteOrder.Uint32(raw[12:]) >> 16
		}
	}
	t.Fatalf("%s has no minimum version", path)
	return 0
}

// newProject returns a directory with the release's packages. Its PATH has neither Go nor fairlane.
func (d downloads) newProject(t *testing.T) downloads {
	tools := t.TempDir()
	for name := range strings.FieldsSeq("sh env timeout sleep cat grep setsid npm npx") {
		path, err := exec.LookPath(name)
		check(t, err)
		check(t, os.Symlink(path, filepath.Join(tools, name)))
	}
	// A version manager's shim would need the rest of PATH.
	check(t, os.Symlink(must(t, "python3", "-c", "import sys; print(sys.executable)"), filepath.Join(tools, "python3")))
	check(t, os.Symlink(must(t, "node", "-p", "process.execPath"), filepath.Join(tools, "node")))
	project := downloads{dir: t.TempDir(), env: []string{"PATH=" + tools, "npm_config_offline=true"}}
	d.shell(t, `ln ./*.whl ./*.tgz "$1"`, project.dir)
	return project
}

// saveGuide saves the programs of an SDK's README that start with their file name.
func (d downloads) saveGuide(t *testing.T, sdk string) {
	guide, err := os.ReadFile("../../sdk/" + sdk + "/README.md")
	check(t, err)
	for _, block := range regexp.MustCompile("(?s)```\\w+\n((?:#|//) (\\w+\\.\\w+)\n.*?)```").FindAllSubmatch(guide, -1) {
		check(t, os.WriteFile(filepath.Join(d.dir, string(block[2])), block[1], 0o644))
	}
}

// withDev runs a script while the command's "dev" is up, and then stops that as Ctrl-C does.
func (d downloads) withDev(t *testing.T, command, script string) string {
	t.Helper()
	return d.shell(t, `
		setsid env --default-signal=INT `+command+` dev >dev.log 2>&1 &
		dev=$!
		trap 'kill -INT -$dev; wait' EXIT
		until grep -q http://127.0.0.1:7171 dev.log; do kill -0 $dev; sleep 0.1; done
		`+script)
}

func (d downloads) testPipWithoutGo(t *testing.T) {
	const test = `
from fairlane import Client, Worker
from fairlane.testing import cluster
from tasks import Person, greet
with cluster() as endpoint, Client(endpoint) as fl, Worker(fl, "default:1", [greet]):
    print(fl.enqueue(greet, Person("test")).wait())`
	p := d.newProject(t)
	p.saveGuide(t, "python")
	p.shell(t, "python3 -m venv venv; . venv/bin/activate\n"+installCommands(t, "fairlane[server]"))
	contains(t, p.withDev(t, "venv/bin/fairlane", `
		venv/bin/python worker.py &
		venv/bin/python app.py || echo failed
		kill $!
		wait $!`), "Hello Ana")
	contains(t, p.shell(t, `venv/bin/python -c "$1"`, test), "Hello test")
	contains(t, p.shell(t, `! FAIRLANE_BINARY=/no/such/binary venv/bin/python -c "$1" 2>&1`, test), "/no/such/binary")

	missing := p.shell(t, `venv/bin/pip uninstall --quiet --yes fairlane-server; ! venv/bin/python -c "$1" 2>&1`, test)
	remedy := regexp.MustCompile(`pip install .*\]"`).FindString(missing)
	p.shell(t, "venv/bin/"+strings.Replace(remedy, "DIRECTORY", ".", 1))
	contains(t, p.shell(t, `venv/bin/python -c "$1"`, test), "Hello test")
}

func (d downloads) testNPMWithoutGo(t *testing.T) {
	const test = `
		const { Client } = require("@fairlane/client");
		require("@fairlane/client/testing").startCluster().then(async (cluster) => {
			const client = new Client({ endpoints: cluster.endpoint });
			console.log("enqueued", (await client.enqueue("test")).id);
			await client.close();
			await cluster.stop();
		});`
	// The job ends only after Ctrl-C has reached the worker. A second signal would abort it.
	const interrupt = `
		npx fairlane enqueue slow --queue slow >id
		setsid env --default-signal=INT node_modules/.bin/fairlane work --lanes slow:1 -- \
			sh -c ': >started; until [ -e interrupted ]; do sleep 0.1; done; sleep 1; echo finished' &
		until [ -e started ]; do kill -0 $!; sleep 0.1; done
		kill -INT -$!
		: >interrupted
		npx fairlane job wait "$(cat id)"`
	p := d.newProject(t)
	p.saveGuide(t, "js")
	check(t, os.WriteFile(filepath.Join(p.dir, "test.cjs"), []byte(test), 0o644))
	p.shell(t, "echo {} >package.json\n"+installCommands(t, "fairlane-server-linux"))
	contains(t, p.withDev(t, "npx fairlane", "node first.mjs"+interrupt), "Hello Ana", "finished")
	contains(t, p.shell(t, "npx fairlane --no-such-flag || echo status $?"), "status 2")
	contains(t, p.shell(t, "cd / && node $OLDPWD/test.cjs"), "enqueued 1")
	contains(t, p.shell(t, "! FAIRLANE_BINARY=/no/such/binary node test.cjs 2>&1"), "/no/such/binary")

	missing := p.shell(t, `cd node_modules; name=$(echo @fairlane/server-*); cd ..; npm uninstall "$name"; ! node test.cjs 2>&1`)
	p.shell(t, regexp.MustCompile(`npm install .*\.tgz`).FindString(missing))
	contains(t, p.shell(t, "node <test.cjs"), "enqueued 1")
}
