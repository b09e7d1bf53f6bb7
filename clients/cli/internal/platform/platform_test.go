package platform

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func inputs() map[string]func(context.Context, *os.File) io.Reader {
	return map[string]func(context.Context, *os.File) io.Reader{
		"of this system": NewInput,
		"background":     func(ctx context.Context, f *os.File) io.Reader { return newBackground(ctx, f) },
	}
}

func TestInputReadsToTheEnd(t *testing.T) {
	for name, open := range inputs() {
		t.Run(name, func(t *testing.T) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			if _, err := w.WriteString("two coffees"); err != nil {
				t.Fatal(err)
			}
			w.Close()
			small := make([]byte, 3)
			in := open(t.Context(), r)
			n, err := in.Read(small)
			rest, restErr := io.ReadAll(in)
			if got := string(small[:n]) + string(rest); got != "two coffees" || err != nil || restErr != nil {
				t.Errorf("got %q, %v, %v", got, err, restErr)
			}
		})
	}
}

func TestInputEndsWithItsContext(t *testing.T) {
	for name, open := range inputs() {
		t.Run(name, func(t *testing.T) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			defer w.Close()
			ctx, cancel := context.WithCancel(t.Context())
			in := open(ctx, r)
			cancel()
			if _, err := in.Read(make([]byte, 1)); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestRenameDirReplacesOnlyAnEmptyDirectory(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"new", "empty", "full/inside"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := RenameDir(filepath.Join(dir, "new"), filepath.Join(dir, "full")); err == nil {
		t.Error("a directory with something in it was replaced")
	}
	if err := RenameDir(filepath.Join(dir, "new"), filepath.Join(dir, "empty")); err != nil {
		t.Error(err)
	}
}
