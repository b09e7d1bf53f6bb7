// Command image builds the container image without an engine. It runs in the repository's root, and writes to stdout.
//
//	image roots                         the public certificate authorities, in PEM
//	image archive NAME SECONDS ARCH...  the image of the Containerfile with that time, in the format of docker save
//
// An image without a base and without RUN is only files and a description. Equal input gives equal bytes.
package main

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(args []string, out io.Writer) error {
	if len(args) == 1 && args[0] == "roots" {
		return writeRoots(out)
	}
	if len(args) < 4 || args[0] != "archive" {
		return errors.New("usage: image roots, or image archive NAME SECONDS ARCH [ARCH]")
	}
	seconds, err := strconv.ParseInt(args[2], 10, 64)
	if err != nil {
		return fmt.Errorf("read the image's time: %w", err)
	}
	text, err := os.ReadFile("Containerfile")
	if err != nil {
		return err
	}
	var images []*image
	for _, arch := range args[3:] {
		im := &image{arch: arch, created: time.Unix(seconds, 0).UTC()}
		if err := im.parse(string(text)); err != nil {
			return err
		}
		images = append(images, im)
	}
	return writeArchive(out, args[1], images)
}

// writeRoots leaves out the authorities that are trusted only with constraints, which PEM cannot express.
func writeRoots(out io.Writer) error {
	for root := range bundle.Roots() {
		if root.Constraint != nil {
			continue
		}
		if err := pem.Encode(out, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}); err != nil {
			return err
		}
	}
	return nil
}
