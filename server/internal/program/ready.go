//go:build linux || darwin

package program

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/server/internal/program/server"
)

// readyReport is the content of --ready-file. A port that is off is left out.
type readyReport struct {
	PID       int      `json:"pid"`
	Client    string   `json:"client"`
	HTTP      string   `json:"http,omitempty"`
	Kafka     string   `json:"kafka,omitempty"`
	KafkaAll  []string `json:"kafka_all,omitempty"` // only if there are several
	WebSocket string   `json:"websocket,omitempty"`
	TLS       bool     `json:"tls,omitempty"`
	Data      string   `json:"data"`
}

func newReadyReport(ports server.Listeners, data string) readyReport {
	r := readyReport{PID: os.Getpid(), Client: addressOf(ports.Clients), HTTP: addressOf(ports.HTTP), WebSocket: addressOf(ports.WebSocket), Data: data}
	if len(ports.Kafka) > 0 {
		r.Kafka = addressOf(ports.Kafka[0])
	}
	if len(ports.Kafka) > 1 {
		for _, l := range ports.Kafka {
			r.KafkaAll = append(r.KafkaAll, addressOf(l))
		}
	}
	return r
}

func addressOf(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}

// readyFile is the value of --ready-file: a path, "-" for standard output, or "" for none.
type readyFile string

// followLink returns the file to which a link points. The links below /dev and /proc stand for open descriptors.
func (f readyFile) followLink() readyFile {
	path := string(f)
	if f == "" || f == "-" || strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/proc/") {
		return f
	}
	target, err := os.Readlink(path)
	if err != nil {
		return f
	}
	if !filepath.IsAbs(target) {
		target = filepath.Join(filepath.Dir(path), target)
	}
	return readyFile(target)
}

// isOwn reports whether the server may replace and remove the file, unlike a pipe or a link such as /dev/stdout.
func (f readyFile) isOwn() bool {
	if f == "" || f == "-" {
		return false
	}
	info, err := os.Lstat(string(f))
	return err != nil || info.Mode().IsRegular()
}

// remove removes the report of this server, or of one that has ended. It refuses a file with other content.
func (f readyFile) remove() error {
	if !f.isOwn() {
		return nil
	}
	text, err := smallfile.Read(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return f.explain(err)
	}
	var earlier readyReport
	isReport := json.Unmarshal(text, &earlier) == nil && earlier.PID > 0 && earlier.Client != ""
	if len(text) > 0 && !isReport {
		return f.explain(errors.New("the file exists and has other content"))
	}
	if isReport && earlier.PID != os.Getpid() && !errors.Is(syscall.Kill(earlier.PID, 0), syscall.ESRCH) {
		return nil
	}
	return f.explain(os.Remove(string(f)))
}

// write writes the report as one line. A reader sees a regular file only when it is complete.
func (f readyFile) write(r readyReport, stdout io.Writer) (err error) {
	line, _ := json.Marshal(r) // cannot fail: texts and a number
	line = append(line, '\n')
	switch {
	case f == "":
	case f == "-":
		_, err = stdout.Write(line)
	case f.isOwn():
		err = writeAtOnce(string(f), line)
	default:
		err = appendTo(string(f), line)
	}
	return f.explain(err)
}

func (f readyFile) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("--ready-file %s: %w; name a new file in a writable directory, or - for standard output", f, err)
}

func writeAtOnce(path string, content []byte) error {
	fresh, err := os.CreateTemp(filepath.Dir(path), ".ready-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(fresh.Name()) }() // it is gone after a success
	_, err = fresh.Write(content)
	if err := errors.Join(err, fresh.Chmod(0o644), fresh.Close()); err != nil {
		return err
	}
	return os.Rename(fresh.Name(), path)
}

// appendTo does not wait for the reader of a named pipe, because no signal would end that wait.
func appendTo(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}
