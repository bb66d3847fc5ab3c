package rows

import (
	"bytes"
	"encoding/binary"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestRead(t *testing.T) {
	const row = `{"a":"007","b":"x"}`
	for _, c := range []struct {
		in, want, err string
		o             Options
	}{
		{in: "a,b\n007,x", want: "2" + row},
		{in: "\"sep=:\"\r\na:b\r\n:\r\n007:x\r\n\x1a", want: "4" + row},
		{in: "a,b\r\r\n007,x\r\r\n", want: "2" + row},
		{in: "a, b\n007, \"x\"\n", want: "2" + row},
		{in: "a, b, c\n1, 2,\" 3\"\n", want: `2{"a":"1","b":"2","c":" 3"}`},
		{in: ";;;\n;a;b;\n;007;x;\n", want: "3" + row},
		{in: "My \"title\n\na;b\n007;x\n", o: Options{HeaderLine: 3}, want: "4" + row},
		{in: "007\tx\n", o: Options{Columns: []string{"a", "b"}}, want: "1" + row},
		{in: "a\nx, y\n", o: Options{Name: "f.TSV"}, want: `2{"a":"x, y"}`},
		{in: "a\nx;y\n", o: Options{Delimiter: ','}, want: `2{"a":"x;y"}`},
		{in: "a,b\nTotal,3\n", o: Options{HeaderLine: 1}, want: `2{"a":"Total","b":"3"}`},
		{in: "[1.0,\n \"]\", [2],null]", want: `11.02"]"2[2]2null`},
		{in: `{"id": 12345678901234567891}`, o: Options{Fields: []string{"id"}}, want: `1{"id":12345678901234567891}12345678901234567891`},
		{in: "{}\n\uFEFF{\n}\n{}", want: "1{}2{}4{}"},
		{in: "Prompts\na,b\n1,2\n", err: "If line 1 is a title"},
		{in: "Prompts\na;b\n1;2\n", err: "If line 1 is a title"},
		{in: "Prompts,\na,b\n1,2\n", err: "line 2: column 2 has a value but no name"},
		{in: "Prompts, March\na,b\n1,2\n", err: "line 1: this line has a space"},
		{in: "a red fox\na blue fox\n", err: "--columns"},
		{in: "1,ana\n2,ben\n", err: "--columns"},
		{in: "# exported\na\n1\n", err: "looks like a comment"},
		{in: "a,b;c\n", err: "--delimiter"},
		{in: "a,a\n1,2\n", err: "line 1: columns 1 and 2"},
		{in: "a,b\n\"1\n\",2\n3\n", err: "line 4: the row has 1 cells"},
		{in: "a,b\n1,2\n\uFEFFa,b\n", err: "line 3: the row repeats the header"},
		{in: "a,b\n,(kg)\n1,2\n", err: "line 2: this looks like a row of units"},
		{in: "a,b\n1,2\nTotal,2\n", err: "line 3: this looks like a row of totals"},
		{in: "a,b\n1,\"x\n2,y\n", err: "line 2: a quoted cell is not closed"},
		{in: "a,b\n1,5\" nail\n", err: "line 2: a cell contains a quote"},
		{in: "a,b\n1,\"\ncaf\xe9\"\n", err: "line 3: the byte 0xE9"},
		{in: "{}\n\"caf\xe9\"", err: "line 2: the byte 0xE9"},
		{in: "\xff\xfea\x00\n\x00b", err: "corrupt or truncated"},
		{in: "PK\x03\x04", err: ".xlsx"},
		{in: "\x1f\x8b\x08", err: "gzip"},
		{in: `{"items": [{}, {}]}`, err: "a single JSON value"},
		{in: "[1]\n[2]\n", err: "line 2: unexpected text"},
		{in: "[1,\n2", err: "truncated"},
		{in: "[1,\n]", err: "line 2: remove the comma"},
		{in: "[1 2]", err: "expected a comma"},
		{in: "{},\n{}", err: "line 1: unexpected ','"},
		{in: "{\"a\":1\n{}\n", err: "starts on line 1"},
		{in: `{"id":null}`, o: Options{Fields: []string{"id"}}, err: "expected a string or a number"},
	} {
		got := "" // the line, payload and fields of each row
		err := Read(strings.NewReader(c.in), c.o, func(r Row) error {
			got += fmt.Sprint(r.Line, string(r.Payload), strings.Join(r.Fields, ""))
			return nil
		})
		if c.err == "" && (err != nil || got != c.want) || !strings.Contains(fmt.Sprint(err), c.err) {
			t.Errorf("%q: got %s, %v; want %s%s", c.in, got, err, c.want, c.err)
		}
	}
}

type endless byte

func (e endless) Read(p []byte) (int, error) {
	return copy(p, bytes.Repeat([]byte{byte(e)}, len(p))), nil
}

func TestEndlessAndBrokenInput(t *testing.T) {
	ignore := func(Row) error { return nil }
	for _, start := range []string{"", "a\n", "a\n\"", "[", "[1]", "{}\n{}\n", `{"`} {
		for _, b := range []endless{'x', ',', '[', 0} {
			if err := Read(io.MultiReader(strings.NewReader(start), b), Options{}, ignore); err == nil {
				t.Errorf("%q and endless %q were accepted", start, b)
			}
		}
		broken := io.MultiReader(strings.NewReader(start), iotest.ErrReader(io.ErrClosedPipe))
		if err := Read(broken, Options{}, ignore); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("%q and a read error: %v", start, err)
		}
	}
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

// save writes records in a random dialect, line ending and encoding of a format.
func save(random *rand.Rand, format string, records []map[string]string) []byte {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetIndent("", pick(random, "", " ", "\t"))
	switch format {
	case "json":
		_ = encoder.Encode(records)
	case "jsonl":
		for _, r := range records {
			_ = encoder.Encode(r)
			out.WriteString(pick(random, "", "\n"))
		}
	default:
		w := csv.NewWriter(&out)
		if w.Comma = '\t'; format == "csv" {
			w.Comma = pick(random, ',', ';', '|')
		}
		out.WriteString(pick(random, "", "\n", "sep="+string(w.Comma)+"\n"))
		_ = w.Write([]string{"id", "text"})
		for _, r := range records {
			_ = w.WriteAll([][]string{{r["id"], r["text"]}, {"", ""}, {}}[:1+random.IntN(3)])
		}
	}
	text := pick(random, "", "\uFEFF") + strings.TrimSuffix(out.String(), pick(random, "", "\n"))
	text = strings.ReplaceAll(text, "\n", pick(random, "\n", "\r\n", "\r"))
	if order := pick[binary.ByteOrder](random, nil, binary.LittleEndian, binary.BigEndian); order != nil {
		raw, _ := binary.Append(nil, order, utf16.Encode([]rune(text)))
		return raw
	}
	return []byte(text)
}

// TestSavedForms reads 500 forms of each format, and then each with one corrupt byte.
func TestSavedForms(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var want, got []map[string]string
		for i := range 2 + random.IntN(4) {
			text := make([]rune, random.IntN(12))
			for j := range text {
				text[j] = pick(random, []rune("a0 ,;|\t\n\"\\{}[]é猫🦊\x1b")...)
			}
			want = append(want, map[string]string{"id": fmt.Sprintf("%03d", i), "text": string(text)})
		}
		raw := save(random, []string{"csv", "tsv", "jsonl", "json"}[seed%4], want)
		err := Read(iotest.OneByteReader(bytes.NewReader(raw)), Options{}, func(r Row) error {
			got = append(got, nil)
			return json.Unmarshal(r.Payload, &got[len(got)-1])
		})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: %q gave %q, %v", seed, raw, got, err)
		}
		raw[random.IntN(len(raw))] = byte(random.Uint32())
		_ = Read(bytes.NewReader(raw), Options{Fields: []string{"id"}}, func(r Row) error {
			if !json.Valid(r.Payload) || !utf8.Valid(r.Payload) {
				t.Errorf("seed %d: %q gave the payload %q", seed, raw, r.Payload)
			}
			return nil
		})
	}
}
