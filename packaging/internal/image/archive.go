package main

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"github.com/distribution/reference"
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

type object = map[string]any

const ociType = "application/vnd.oci.image."

// layout is the content of an image archive, by file name.
type layout map[string][]byte

// encode returns the JSON of a value that consists of maps, slices and plain values, for which encoding cannot fail.
func encode(value any) []byte {
	text, _ := json.Marshal(value)
	return text
}

// addBlob stores content under its digest, and returns its file name and its OCI descriptor.
func (l layout) addBlob(kind string, content []byte) (string, object) {
	sum := fmt.Sprintf("%x", sha256.Sum256(content))
	name := "blobs/sha256/" + sum
	l[name] = content
	return name, object{"mediaType": ociType + kind, "digest": "sha256:" + sum, "size": len(content)}
}

// addList stores an OCI manifest or index, and returns its descriptor.
func (l layout) addList(kind string, list object) object {
	list["schemaVersion"] = 2
	list["mediaType"] = ociType + kind
	_, descriptor := l.addBlob(kind, encode(list))
	return descriptor
}

// addImage stores the image of one architecture, and returns its entries for Docker's manifest.json and for the OCI index.
func (l layout) addImage(im *image, tag string) (docker, oci object, err error) {
	files, err := im.layer()
	if err != nil {
		return nil, nil, err
	}
	layerName, layer := l.addBlob("layer.v1.tar", files)
	configName, config := l.addBlob("config.v1+json", encode(object{
		"architecture": im.arch, "os": "linux", "created": im.created, "config": im.config,
		"rootfs":  object{"type": "layers", "diff_ids": []any{layer["digest"]}},
		"history": []object{{"created": im.created, "created_by": "make image"}},
	}))
	oci = l.addList("manifest.v1+json", object{"config": config, "layers": []object{layer}})
	oci["platform"] = object{"architecture": im.arch, "os": "linux"}
	return object{"Config": configName, "RepoTags": []string{tag}, "Layers": []string{layerName}}, oci, nil
}

// writeArchive writes Docker's format. With several architectures the archive is also an OCI layout with an index, and
// the tags in Docker's format, which has no index, end in the architecture. A single architecture gets no OCI layout,
// because podman would prefer that format, which has no health check.
func writeArchive(out io.Writer, name string, images []*image) error {
	full, err := reference.ParseDockerRef(name)
	if err != nil {
		return fmt.Errorf("the image name %q: %w", name, err)
	}
	name = reference.FamiliarString(full)
	files := layout{}
	var dockerEntries, ociEntries []object
	for _, im := range images {
		tag := name
		if len(images) > 1 {
			tag += "-" + im.arch
		}
		docker, oci, err := files.addImage(im, tag)
		if err != nil {
			return err
		}
		dockerEntries = append(dockerEntries, docker)
		ociEntries = append(ociEntries, oci)
	}
	files["manifest.json"] = encode(dockerEntries)
	if len(images) > 1 {
		index := files.addList("index.v1+json", object{"manifests": ociEntries})
		index["annotations"] = object{"org.opencontainers.image.ref.name": name, "io.containerd.image.name": full.String()}
		files["index.json"] = encode(object{"schemaVersion": 2, "manifests": []object{index}})
		files["oci-layout"] = encode(object{"imageLayoutVersion": "1.0.0"})
	}
	a := newArchive(out, images[0].created)
	for _, file := range slices.Sorted(maps.Keys(files)) {
		if err := a.add(tar.Header{Name: file, Mode: 0o644}, files[file]); err != nil {
			return err
		}
	}
	return a.Close()
}
