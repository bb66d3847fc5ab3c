package gossip

import (
	"bytes"
	"encoding/base64"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/memberlist"
)

// The longest addresses fit into memberlist's metadata and reach another node.
func TestGossipMetaFits(t *testing.T) {
	t.Parallel()
	host := strings.Repeat("h", 253) // the limit of DNS
	for name, addresses := range map[string][2]string{
		"two hosts": {host[:222] + ":7172", strings.Repeat("a", 222) + ":7171"},
		"one host":  {host + ":65535", host + ":65534"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			longest := Member{
				ID: uuid.NewString(), ClusterID: uuid.NewString(), Process: 1 << 63, Fresh: true, Expect: 1<<31 - 1, Rules: 1<<31 - 1,
				RaftAddress: addresses[0], APIAddress: addresses[1],
			}
			meta, err := longest.encode()
			if err != nil || len(meta) > memberlist.MetaMaxSize {
				t.Fatalf("%d bytes: %v", len(meta), err)
			}
			if got, err := decodeMeta(append(meta, "what a later version adds"...)); err != nil || got != longest {
				t.Errorf("decoded %+v (%v), want %+v", got, err, longest)
			}
			for n := range meta {
				if got, err := decodeMeta(meta[:n]); err == nil {
					t.Errorf("%d bytes of %d are taken for %+v", n, len(meta), got)
				}
			}

			options := chatOptions{name: strings.Repeat("c", 64), key: keyLine(1, 32)}
			receiver := startChat(t, options)
			options.id, options.seeds = longest.ID, []string{receiver.Address()}
			sender := startChat(t, options)
			_ = sender.Tell(longest) // an error only means that the broadcast is still under way
			longest.GossipAddress = sender.Address()
			until(t, "the addresses arrive", func() bool { return slices.Contains(receiver.Members(), longest) })

			longest.APIAddress = "a" + longest.APIAddress
			if _, err := longest.encode(); err == nil || !strings.Contains(err.Error(), "limit is 454; advertise shorter") {
				t.Errorf("too long addresses: %v", err)
			}
		})
	}
}

// Older nodes read an API address only if it is complete.
func TestGossipMetaRepeatsAHostThatFits(t *testing.T) {
	host := strings.Repeat("h", 222)
	meta, err := Member{ID: uuid.NewString(), RaftAddress: host + ":7172", APIAddress: host + ":7171"}.encode()
	if err != nil || !bytes.HasSuffix(meta, []byte(host+":7171")) {
		t.Errorf("%q, %v", meta, err)
	}
}

func FuzzGossipMeta(f *testing.F) {
	good, _ := Member{ID: uuid.NewString(), RaftAddress: "r:1", APIAddress: "a:1"}.encode()
	f.Add(good)
	f.Fuzz(func(t *testing.T, in []byte) {
		meta, err := decodeMeta(in)
		if err != nil {
			return
		}
		if max(len(meta.RaftAddress), len(meta.APIAddress)) > len(in) {
			t.Errorf("more came out than went in: %+v", meta)
		}
	})
}

func keyLine(fill byte, size int) string {
	return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{fill}, size))
}

func TestGossipKeyFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	for text, want := range map[string]string{
		"":                                   "contains no keys",
		"secretsecret":                       "line 1 is not a key",
		"\n# note\n" + keyLine(1, 31):        "line 3 is not a key",
		strings.Repeat("x", maxKeyFile+1):    "the limit is 65536",
		manyKeys(keysKept + 1):               "the limit is 16",
		keyLine(1, 16) + "\nsecretsecret!\n": "line 2 is not a key",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := openKeys(path)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.20q: %v, want %q and nothing of the line", text, err, want)
		}
	}
	for _, text := range []string{"\uFEFF" + keyLine(1, 16), " " + keyLine(1, 16) + " \r\n", keyLine(1, 16) + "\r# note\r"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if k, err := openKeys(path); err != nil || len(k.keys) != 1 {
			t.Errorf("%q: %v", text, err)
		}
	}
	if _, err := openKeys(path + "-none"); err == nil {
		t.Error("a missing file is taken")
	}
}

func manyKeys(n int) string {
	var lines []string
	for i := range n {
		lines = append(lines, keyLine(byte(i+1), 32))
	}
	return strings.Join(lines, "\n")
}

// After any change of the file the first key encrypts, all of the file decrypt, and no other; a slice that a packet is being tried with stays as it
// was. A file with a fault changes nothing.
func TestGossipKeysChange(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "keys")
	write := func(fills ...byte) {
		t.Helper()
		var lines []string
		for _, fill := range fills {
			lines = append(lines, keyLine(fill, 32))
		}
		if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(1)
	k, err := openKeys(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, fills := range [][]byte{{1, 2}, {2, 1}, {2}, {2, 3, 4, 5}, {5, 2}, {6, 5}, {7, 8, 9}, {9, 8}, {8, 9, 1}, {1}} {
		held := k.ring.GetKeys()
		before := slices.Clone(held)
		write(fills...)
		if changed, err := k.reload(true); err != nil || !changed {
			t.Fatalf("%v: changed %v, %v", fills, changed, err)
		}
		if !slices.EqualFunc(held, before, bytes.Equal) {
			t.Errorf("%v: the keys that a packet is tried with changed under it", fills)
		}
		var now []byte
		for _, key := range k.ring.GetKeys() {
			now = append(now, key[0])
		}
		if now[0] != fills[0] || !slices.Equal(slices.Sorted(slices.Values(now)), slices.Sorted(slices.Values(fills))) {
			t.Errorf("keys %v in force, file %v", now, fills)
		}
		if prints := k.fingerprints(); len(prints) != len(fills) || len(prints[0]) != 8 {
			t.Errorf("fingerprints %v", prints)
		}
	}
	if err := os.WriteFile(path, []byte("no key\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := k.reload(true); err == nil || len(k.ring.GetKeys()) != 1 {
		t.Errorf("a file with a fault: %v, %d keys", err, len(k.ring.GetKeys()))
	}
	write(3)
	if err := os.Chtimes(path, time.Now(), time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if changed, err := k.reload(false); err != nil || !changed {
		t.Errorf("a file that changed was not read: %v", err)
	}
	if changed, _ := k.reload(false); changed {
		t.Error("a file that did not change was read again")
	}
}
