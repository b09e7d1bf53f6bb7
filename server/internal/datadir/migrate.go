package datadir

import (
	"fmt"
	"path/filepath"
	"strconv"
)

// The formats below FormatMin differ from it only in meta.properties, where the number also stands for some marks. So a
// migration replaces that file atomically, and changes nothing else.
const (
	formatCluster = 2 // the directory has an ID
	formatUsers   = 3
	formatJournal = 4
	formatSigned  = 7 // from here on, each new dead letter is signed
)

// addImplied adds the marks for which an old format stands.
func (m *marks) addImplied(p properties) {
	lasting, err := strconv.Atoi(p["lasting.format"]) // the format without the journal
	if err != nil {
		lasting = m.format
	}
	m.users = m.users || m.format == formatUsers
	m.journal = m.journal || m.format == formatJournal
	m.unsignedLetters = m.unsignedLetters || lasting < formatSigned && p["directory.id"] == ""
}

// checkOldIdentity refuses a directory that lacks what its old format promises.
func (d *Dir) checkOldIdentity() error {
	if d.marks.format == formatCluster && d.ID == "" {
		return fmt.Errorf("%s is damaged: it names no directory.id; restore it from a backup, or choose another data directory with --data",
			filepath.Join(d.Path, propertiesName))
	}
	return nil
}

// Migrate gives an older directory FormatMin. It must succeed before clients are served. Open does not call it, because a
// full disk has room only when its store has started. Any earlier change of the marks migrates the directory too.
func (d *Dir) Migrate() error { return d.mark(func(m *marks) { m.format = max(m.format, FormatMin) }) }

// MayHaveUnsignedLetters reports whether a release that does not sign dead letters may have written the newest ones.
func (d *Dir) MayHaveUnsignedLetters() bool { return d.currentMarks().unsignedLetters }

// MarkLettersSigned ends MayHaveUnsignedLetters.
func (d *Dir) MarkLettersSigned() error { return d.mark(func(m *marks) { m.unsignedLetters = false }) }
