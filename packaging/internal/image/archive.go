package main

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"
)

// archive is a tar file whose entries have one time.
type archive struct {
	*tar.Writer
	created time.Time
	written map[string]bool
}

func newArchive(out io.Writer, created time.Time) *archive {
	return &archive{Writer: tar.NewWriter(out), created: created, written: map[string]bool{".": true}}
}

// add writes an entry after its missing parent directories.
func (a *archive) add(h tar.Header, content []byte) error {
	if parent := path.Dir(h.Name); !a.written[parent] {
		if err := a.add(tar.Header{Typeflag: tar.TypeDir, Name: parent, Mode: 0o755}, nil); err != nil {
			return err
		}
	}
	a.written[h.Name] = true
	h.ModTime = a.created
	h.Size = int64(len(content))
	if err := a.WriteHeader(&h); err != nil {
		return err
	}
	_, err := a.Write(content)
	return err
}

func (a *archive) addTree(t tree) error {
	files := os.DirFS(t.source)
	return fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		h := tar.Header{Name: path.Join(t.target, name), Mode: int64(info.Mode().Perm()), Uid: t.uid, Gid: t.gid}
		if entry.IsDir() {
			h.Typeflag = tar.TypeDir
			return a.add(h, nil)
		}
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		return a.add(h, content)
	})
}

// layer returns all files of the image.
func (im *image) layer() ([]byte, error) {
	var layer bytes.Buffer
	a := newArchive(&layer, im.created)
	for _, t := range im.trees {
		if err := a.addTree(t); err != nil {
			return nil, fmt.Errorf("copy %s: %w", t.source, err)
		}
	}
	err := a.Close()
	return layer.Bytes(), err
}

// writeArchive uses Docker's format, because that of the OCI has no health check.
func (im *image) writeArchive(out io.Writer) error {
	type object = map[string]any
	layer, err := im.layer()
	if err != nil {
		return err
	}
	layerID := fmt.Sprintf("%x", sha256.Sum256(layer))
	config, err := json.Marshal(object{
		"architecture": im.arch, "os": "linux", "created": im.created, "config": im.config,
		"rootfs":  object{"type": "layers", "diff_ids": []string{"sha256:" + layerID}},
		"history": []object{{"created": im.created, "created_by": "make image"}},
	})
	if err != nil {
		return err
	}
	tag := im.name
	if !strings.Contains(path.Base(tag), ":") {
		tag += ":latest"
	}
	layerName := layerID + ".tar"
	configName := fmt.Sprintf("%x.json", sha256.Sum256(config))
	manifest, err := json.Marshal([]object{{"Config": configName, "RepoTags": []string{tag}, "Layers": []string{layerName}}})
	if err != nil {
		return err
	}
	a := newArchive(out, im.created)
	return errors.Join(
		a.add(tar.Header{Name: "manifest.json", Mode: 0o644}, manifest),
		a.add(tar.Header{Name: configName, Mode: 0o644}, config),
		a.add(tar.Header{Name: layerName, Mode: 0o644}, layer),
		a.Close(),
	)
}
