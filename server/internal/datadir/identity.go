package datadir

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// marks are the entries of meta.properties that change during the life of a directory.
type marks struct {
	format          int
	users           bool // see Dir.HasUsers
	journal         bool // see Dir.HasJournal
	unsignedLetters bool // see Dir.MayHaveUnsignedLetters
}

// properties are the entries of meta.properties.
type properties map[string]string

func parseProperties(text []byte) properties {
	props := properties{}
	for scan := bufio.NewScanner(bytes.NewReader(text)); scan.Scan(); {
		if k, v, ok := strings.Cut(scan.Text(), "="); ok && !strings.HasPrefix(k, "#") {
			props[strings.TrimSpace(k)] = strings.TrimSpace(v)
		}
	}
	return props
}

// marks returns the marks in the entries, which may have any format.
func (p properties) marks() marks {
	m := marks{users: p["users"] == "true", journal: p["journal"] == "true", unsignedLetters: p["unsigned.letters"] == "true"}
	m.format, _ = strconv.Atoi(p["format"]) // identify refuses an invalid format
	m.addImplied(p)
	return m
}

// HadUsers works like Dir.HasUsers for the directory at path, which may be missing or in use.
func HadUsers(path string) (bool, error) {
	text, err := vfs.ReadFile(vfs.OS(), filepath.Join(path, propertiesName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return parseProperties(text).marks().users, err
}

// identify reads meta.properties, or writes it for a new directory.
func (d *Dir) identify() error {
	path := filepath.Join(d.Path, propertiesName)
	b, err := vfs.ReadFile(d.FS, path)
	if errors.Is(err, fs.ErrNotExist) {
		if err := d.refuseForeign(); err != nil {
			return err
		}
		return d.found()
	}
	if err != nil {
		return explain(d.Path, err)
	}
	props := parseProperties(b)
	format, err := strconv.Atoi(props["format"])
	switch {
	case err != nil && props["format"] == "" && props["version"] != "":
		return fmt.Errorf("data directory %s belongs to Kafka: choose another with --data; "+
			"copies of its partitions can be taken in with TOPIC CREATE and adopt=true",
			d.Path)
	case err != nil:
		return fmt.Errorf("%s is damaged: it names no format; restore it from a backup, or choose another data directory with --data", path)
	}
	if format > Format {
		return fmt.Errorf("data directory %s has format %d, this server reads up to %d: start a newer version, or choose another with --data",
			d.Path, format, Format)
	}
	if err := d.checkEphemeral(props["ephemeral"] == "true"); err != nil {
		return err
	}
	id, err := strconv.Atoi(props["broker.id"])
	if err != nil || props["cluster.id"] == "" {
		return fmt.Errorf("%s is damaged: it names no broker.id or no cluster.id; restore it from a backup, or choose another data directory with --data", path)
	}
	d.marks = props.marks()
	if d.BrokerID != id && d.BrokerID != AnyBroker {
		isUnmarked := props["directory.id"] == "" && !d.marks.users && !d.marks.journal
		if logs, err := d.Logs(); isUnmarked && err == nil && len(logs) == 0 && !d.HasMetadata() {
			return d.found() // all earlier starts were refused, and have fixed no number
		}
		return fmt.Errorf("data directory %s belongs to broker %d, not %d: start with --broker-id %d, or choose another with --data",
			d.Path, id, d.BrokerID, id)
	}
	d.ClusterID, d.BrokerID, d.ID = props["cluster.id"], id, props["directory.id"]
	d.hasUsers.Store(d.marks.users)
	return d.checkOldIdentity()
}

// found writes the identity of a new directory.
func (d *Dir) found() error {
	d.ClusterID = RandomID()
	if d.BrokerID == AnyBroker {
		d.BrokerID = 1
	}
	return d.writeIdentity(marks{})
}

// writeIdentity stores the identity with new marks, and at least FormatMin.
func (d *Dir) writeIdentity(next marks) error {
	next.format = max(next.format, FormatMin)
	text := fmt.Sprintf("format=%d\ncluster.id=%s\nbroker.id=%d\n", next.format, d.ClusterID, d.BrokerID)
	if d.ID != "" {
		text += "directory.id=" + d.ID + "\n"
	}
	text += fmt.Sprintf("users=%t\njournal=%t\n", next.users, next.journal)
	if next.unsignedLetters {
		text += "unsigned.letters=true\n"
	}
	if d.IsEphemeral() {
		text += "ephemeral=true\n"
	}
	if err := d.WriteFile(propertiesName, text); err != nil {
		return err
	}
	d.marks = next
	d.hasUsers.Store(next.users)
	return nil
}

// mark stores a change of the marks. It writes nothing if they stay the same.
func (d *Dir) mark(change func(*marks)) error {
	d.marking.Lock()
	defer d.marking.Unlock()
	next := d.marks
	change(&next)
	if next == d.marks {
		return nil
	}
	return d.writeIdentity(next)
}

func (d *Dir) currentMarks() marks {
	d.marking.Lock()
	defer d.marking.Unlock()
	return d.marks
}

// HasUsers reports whether MarkUsers was ever called for the directory.
func (d *Dir) HasUsers() bool { return d.hasUsers.Load() }

// MarkUsers records that there are users, so that a server that finds none does not admit everybody.
func (d *Dir) MarkUsers() error { return d.mark(func(m *marks) { m.users = true }) }

// RaiseFormat changes the format to Format, which the previous release refuses.
func (d *Dir) RaiseFormat() error { return d.mark(func(m *marks) { m.format = Format }) }

// HasJournal reports whether the journal is marked as in use, also by an earlier process.
func (d *Dir) HasJournal() bool { return d.currentMarks().journal }

// MarkJournal records whether the journal may have records that the segments lack. It always writes the file, because a
// failed call may have changed it.
func (d *Dir) MarkJournal(inUse bool) error {
	d.marking.Lock()
	defer d.marking.Unlock()
	d.marks.journal = inUse
	return d.writeIdentity(d.marks)
}

// Join makes the directory that of a broker in a cluster. It gets an ID if it has none.
func (d *Dir) Join(clusterID string, brokerID int) error {
	d.marking.Lock()
	defer d.marking.Unlock()
	if d.ID != "" && d.ClusterID == clusterID && d.BrokerID == brokerID {
		return nil
	}
	if d.ID == "" {
		d.ID = RandomID()
	}
	d.ClusterID, d.BrokerID = clusterID, brokerID
	return d.writeIdentity(d.marks)
}
