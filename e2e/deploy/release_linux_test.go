package deploy

import (
	gobuild "debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
)

const releasedImage = "example.com/fairlane:" + buildinfo.Version

// TestRelease builds a release, installs each of its files outside the checkout with the commands
// of docs/install.md, and runs a job with each. The installations have no network.
// PLATFORMS=linux-amd64 saves the minutes that each other platform takes to compile.
func TestRelease(t *testing.T) {
	build := func(path string) {
		dir := filepath.Join(filepath.Dir(path), "release")
		must(t, "../../deploy/release.sh", dir)
		if err := os.Link(filepath.Join(dir, "fairlane-linux-"+runtime.GOARCH), path); err != nil {
			t.Fatalf("%v; PLATFORMS must include this machine's platform", err)
		}
	}
	if !isolatedWith(t, build, "helm", "kubectl", "etcd", "kube-apiserver", "kube-controller-manager", "openssl") {
		return
	}
	d := downloads{dir: filepath.Join(filepath.Dir(binary), "release"), commit: must(t, "git", "rev-parse", "HEAD")}
	t.Run("checksums", d.testChecksums)
	t.Run("notices", d.testNotices)
	m := newMachine(t)
	t.Run("platform packages", d.testPlatformPackages)
	t.Run("pip without Go", d.testPipWithoutGo)
	t.Run("npm without Go", d.testNPMWithoutGo)
	t.Run("binary", func(t *testing.T) { d.testInstalledServer(t, installCommands(t, "install -m")) })
	t.Run("deb", func(t *testing.T) {
		d.testInstalledServer(t, installCommands(t, "apt install")+"cmp THIRD_PARTY_NOTICES /usr/share/doc/fairlane/THIRD_PARTY_NOTICES\n")
	})

	startControlPlane(t)
	startKubelet(t, m)
	admin := d.installChart(t)
	key := admin.must(t, "key", "create", "app", "--role=client", "--role=worker", "--user=*")
	d.env = []string{"FAIRLANE_ENDPOINTS=" + admin.endpoints, "FAIRLANE_TLS_CA=" + admin.ca, "FAIRLANE_API_KEY=" + key}
	t.Run("wheel", d.testWheel)
	t.Run("npm", d.testNPM)
}

// downloads is a directory with the files of a release.
type downloads struct {
	dir, commit string
	env         []string
}

func (d downloads) shell(t *testing.T, script string, args ...string) string {
	t.Helper()
	command := exec.Command("timeout", append([]string{"5m", "sh", "-ec", script, "sh"}, args...)...)
	command.Dir, command.Env = d.dir, append(os.Environ(), d.env...)
	out, err := output(command)
	check(t, err)
	return out
}

// installCommands returns the block of docs/install.md that contains the text.
func installCommands(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/install.md")
	check(t, err)
	for _, block := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return strings.NewReplacer("amd64", runtime.GOARCH, "x64", npmCPU(runtime.GOARCH), "sudo ", "").Replace(block[1])
		}
	}
	t.Fatalf("no documented command has %s", text)
	return ""
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%.3000s", part, text)
		}
	}
}

func (d downloads) testChecksums(t *testing.T) {
	verified := d.shell(t, installCommands(t, "sha256sum"))
	for name := range strings.FieldsSeq(d.shell(t, "ls | grep -v SHA256SUMS")) {
		contains(t, verified, name+": OK")
	}
	for line := range strings.Lines(d.shell(t, "grep ^COPY Dockerfile")) {
		words := strings.Fields(strings.ReplaceAll(line, "$TARGETARCH", runtime.GOARCH))
		contains(t, verified, words[1:len(words)-1]...)
	}
}

// testNotices compares the notices with the modules that the linker recorded in each binary.
func (d downloads) testNotices(t *testing.T) {
	notices := d.shell(t, "cat THIRD_PARTY_NOTICES")
	contains(t, notices, "Mozilla Public License, version 2.0", "The Go Authors", "preact", "uplot")
	for _, p := range builtPlatforms() {
		info, err := gobuild.ReadFile(filepath.Join(d.dir, p.binary()))
		check(t, err)
		system, architecture, _ := strings.Cut(p.name, "-")
		contains(t, info.String(), "GOOS="+system, "GOARCH="+architecture, "CGO_ENABLED=0", "hashicorp/raft")
		for _, module := range info.Deps {
			contains(t, notices, module.Path+"@"+module.Version)
		}
	}
}

// testInstalledServer runs the installation on a temporary overlay of this machine's files.
func (d downloads) testInstalledServer(t *testing.T, install string) {
	const overlay = `
		mount -t tmpfs none /mnt
		mkdir /mnt/changes /mnt/work /mnt/root
		mount -t overlay -o lowerdir=/,upperdir=/mnt/changes,workdir=/mnt/work none /mnt/root
		mount --rbind /dev /mnt/root/dev
		mount -t proc none /mnt/root/proc
		mount --bind . /mnt/root/mnt
		rm -f /mnt/root/etc/dpkg/dpkg.cfg.d/* # container images exclude /usr/share/doc
		PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin chroot /mnt/root sh -ec "cd /mnt; $1"`
	const job = `
		fairlane version
		: >/empty.toml
		export FAIRLANE_CONFIG=/empty.toml
		fairlane dev >/ready &
		until [ -s /ready ]; do kill -0 $!; sleep 0.1; done
		fairlane work -- tr a-z A-Z &
		fairlane enqueue shout '"installed"' --wait`
	out := d.shell(t, `unshare --mount --pid --kill-child sh -ec "$1" sh "$2"`, overlay, install+job)
	contains(t, out, "fairlane "+buildinfo.Version+" "+d.commit[:12], `"INSTALLED"`)
}

func (d downloads) installChart(t *testing.T) caller {
	r := newRelease(t, "fairlane", "released")
	d.shell(t, "export HELM_NAMESPACE=released\n"+installCommands(t, "helm install"))
	contains(t, r.get("statefulset/fairlane", ".spec.template.spec.containers[0].image"), releasedImage)
	contains(t, must(t, "helm", "get", "metadata", r.name, "--namespace", r.namespace),
		"\nVERSION: "+buildinfo.Version, "APP_VERSION: "+buildinfo.Version)
	admin := r.caller("fairlane-ca", "fairlane-admin")
	admin.settled(t, 3)
	eventually(t, func() error {
		status := admin.must(t, "cluster", "status")
		rows := regexp.MustCompile(` ` + regexp.QuoteMeta(buildinfo.Version) + ` .* ` + d.commit[:12])
		if len(rows.FindAllString(status, -1)) != 3 {
			return fmt.Errorf("the status lacks the version and commit of three nodes:\n%s", status)
		}
		return nil
	})
	return admin
}

func (d downloads) testWheel(t *testing.T) {
	const tasks = `
from fairlane import task

@task("shout", queue="python")
def shout(text: str) -> str:
    return text.upper()`
	const app = `
import fairlane, importlib.metadata, tasks
print(fairlane.__version__, importlib.metadata.version("fairlane"), fairlane.Client().enqueue(tasks.shout, "wheel").wait())`
	out := d.shell(t, "python3 -m venv venv; . venv/bin/activate; export PIP_NO_INDEX=1\n"+installCommands(t, ".whl")+`
		echo "$1" >tasks.py
		python -m fairlane worker tasks --lanes python:1 &
		trap "kill $!" EXIT
		python -c "$2"`, tasks, app)
	contains(t, out, buildinfo.Version+" "+buildinfo.Version+" WHEEL")
	d.shell(t, "test ! -e venv/bin/fairlane")
	d.checkLinks(t, d.shell(t, "cd venv/lib/*/site-packages/fairlane-*.dist-info; test -s licenses/LICENSE; cat METADATA"))
}

func (d downloads) testNPM(t *testing.T) {
	const app = `
import { Client, task } from "@fairlane/client";
import { Worker } from "@fairlane/client/worker";
const shout = task("shout"), client = new Client(), worker = new Worker(client, { lanes: "js:1" });
worker.handle(shout, async (text) => text.toUpperCase());
worker.run();
console.log(await (await client.enqueue(shout, "tarball", { queue: "js" })).wait());
await worker.stop();`
	out := d.shell(t, "echo {} >package.json; export npm_config_offline=true\n"+
		`npm install ./fairlane-client-*.tgz; npm ls; echo "$1" >app.mjs; node app.mjs`, app)
	contains(t, out, "@fairlane/client@"+buildinfo.Version, "TARBALL")
	d.shell(t, "test ! -e node_modules/.bin/fairlane")
	d.checkLinks(t, d.shell(t, "cd node_modules/@fairlane/client; test -s LICENSE; cat README.md"))
}

// checkLinks checks that a packaged guide links to files of this commit by their URL.
func (d downloads) checkLinks(t *testing.T, guide string) {
	t.Helper()
	base := "https://github.com/fairlane-scheduler/fairlane/blob/" + d.commit + "/"
	contains(t, guide, base+"docs/")
	code := regexp.MustCompile("(?s)```.*?```|`[^`]+`")
	if strings.Contains(strings.Join(code.FindAllString(guide, -1), ""), base) {
		t.Error("code was rewritten as a link")
	}
	for _, link := range regexp.MustCompile(`\]\(([^)#]+)`).FindAllStringSubmatch(code.ReplaceAllString(guide, ""), -1) {
		if path, ours := strings.CutPrefix(link[1], base); ours {
			_, err := os.Stat(filepath.Join("../..", path))
			check(t, err)
		} else if !strings.Contains(path, "://") {
			t.Errorf("the link to %s works only in the repository", path)
		}
	}
}
