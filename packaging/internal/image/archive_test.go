package main

import (
	"io"
	"strings"
	"testing"
)

func TestWriteArchiveRejectsInvalidName(t *testing.T) {
	for _, name := range []string{"", "Trunkline:latest", "trunkline:1+2"} {
		if err := writeArchive(io.Discard, name, nil); err == nil || !strings.Contains(err.Error(), "the image name") {
			t.Errorf("%q: got %v", name, err)
		}
	}
}
