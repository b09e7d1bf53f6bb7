package datadir

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// IsEphemeral reports whether nothing in the directory is synced.
func (d *Dir) IsEphemeral() bool { return vfs.IsEphemeral(d.FS) }

// checkEphemeral keeps a directory to its kind of server. Without syncs, a crash could damage durable records. And durable
// records must not depend on files that were never synced.
func (d *Dir) checkEphemeral(wasEphemeral bool) error {
	switch {
	case d.IsEphemeral() && !wasEphemeral:
		return fmt.Errorf("data directory %s has durable data, which --ephemeral would put at risk: leave out that flag, or choose another with --data", d.Path)
	case wasEphemeral && !d.IsEphemeral():
		return fmt.Errorf("data directory %s was created with --ephemeral: add that flag, or choose another with --data; "+
			"trunkline backup and restore can move its topics", d.Path)
	}
	return nil
}
