package skeleton

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestSkeletonContainsPluginName(t *testing.T) {
	for _, kind := range Kinds() {
		for _, checkout := range []string{"", "/a/check out"} {
			dir := filepath.Join(t.TempDir(), "deep", "mine")
			p := Plugin{Kind: kind, Name: "my-own_1", Checkout: checkout, Version: "v1.2.3"}
			files, err := p.Write(dir)
			if err != nil || !slices.Contains(files, "main.go") {
				t.Fatal(files, err)
			}
			for _, name := range files {
				text, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil || strings.Contains(string(text), "@NAME@") || strings.Contains(string(text), "@KIND@") ||
					strings.Contains(string(text), "@REQUIRE@") || strings.Contains(string(text), "@USE@") {
					t.Errorf("%s/%s: %v\n%s", kind, name, err, text)
				}
				if name == "main.go" && !strings.Contains(string(text), `= "my-own_1"`) {
					t.Errorf("%s is named otherwise:\n%s", kind, text)
				}
				if name == "go.mod" && !strings.Contains(string(text), "\nrequire github.com/trunkline-mq/trunkline v1.2.3\n") {
					t.Errorf("another version is required:\n%s", text)
				}
				if name == "go.mod" && strings.Contains(string(text), "\nreplace github.com/trunkline-mq/trunkline => \"/a/check out\"\n") != (checkout != "") {
					t.Errorf("with the checkout %q:\n%s", checkout, text)
				}
			}
			if _, err := p.Write(dir); !errors.Is(err, ErrNotEmpty) {
				t.Errorf("a second time: %v", err)
			}
		}
	}
}

func TestSkeletonWithoutVersionOrCheckoutRequiresNothing(t *testing.T) {
	p := Plugin{Kind: "storage", Name: "mine"}
	if got, want := p.fill(goMod), "module example.org/trunkline-plugin-storage-mine\n\ngo 1.27.0\n"; got != want {
		t.Errorf("go.mod is %q, want %q", got, want)
	}
}

func TestUnsupportedSkeletonIsRejected(t *testing.T) {
	for p, want := range map[Plugin]error{
		{Kind: "bridge", Name: "mine"}: ErrKind, {Kind: "storage/../partitioner", Name: "mine"}: ErrKind, {Kind: "", Name: "mine"}: ErrKind,
		{Kind: "storage", Name: ""}: ErrName, {Kind: "storage", Name: "../mine"}: ErrName, {Kind: "storage", Name: "_mine"}: ErrName,
		{Kind: "storage", Name: strings.Repeat("a", 25)}: ErrName, {Kind: "storage", Name: strings.Repeat("a", 24)}: nil,
		{Kind: "storage", Name: "mine", Lang: Python}: ErrLang, {Kind: "partitioner", Name: "mine", Lang: "rust"}: ErrLang,
		{Kind: "partitioner", Name: "mine", Lang: Python, Checkout: "/a"}: ErrCheckout,
	} {
		dir := filepath.Join(t.TempDir(), "new")
		if _, err := p.Write(dir); !errors.Is(err, want) || err == nil != (want == nil) {
			t.Errorf("%+v: %v", p, err)
		}
		if _, err := os.Stat(dir); want != nil && !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%+v left something: %v", p, err)
		}
	}
	if _, err := (&Plugin{Kind: "storage", Name: "mine"}).Write("skeleton.go/under"); err == nil {
		t.Error("written below a file")
	}
}

func TestWritePythonMakesOneExecutableAndReplacesNothing(t *testing.T) {
	for interpreter, first := range map[string]string{"": "#!/usr/bin/env python3\n", "/opt/python": "#!/opt/python\n"} {
		dir := filepath.Join(t.TempDir(), "new")
		p := Plugin{Kind: "partitioner", Name: "mine", Lang: Python, Interpreter: interpreter}
		if files, err := p.Write(dir); err != nil || !slices.Equal(files, []string{"trunkline-plugin-partitioner-mine"}) {
			t.Fatal(files, err)
		}
		p.Interpreter = "/another"
		if _, err := p.Write(dir); !errors.Is(err, ErrExists) {
			t.Errorf("a second time: %v", err)
		}
		path := filepath.Join(dir, p.Command())
		text, err := os.ReadFile(path)
		if err != nil || !strings.HasPrefix(string(text), first) || !strings.Contains(string(text), "\nNAME = \"mine\"\n") {
			t.Errorf("%v\n%s", err, text)
		}
		if info, err := os.Stat(path); err != nil || info.Mode()&0o122 != 0o100 {
			t.Errorf("%v, %v", info, err)
		}
	}
}
