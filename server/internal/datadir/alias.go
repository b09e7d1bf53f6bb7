package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// Stores and the journal name their files after the topic, so Orders/0 and orders/0 would share files on a file system
// that ignores case. There, the later partition gets an alias: its store knows it under another topic name.

const (
	// aliasesName is the folder with an empty file "<topic id>-<partition>" for each partition that has an alias. An
	// alias also applies after the data directory was copied to a case-sensitive file system.
	aliasesName = "aliases"
	// LogsName is the folder of the default store.
	LogsName = "logs"
	// aliasPrefixBytesMax is how much of the topic's name an alias keeps, so that it is a valid name too.
	aliasPrefixBytesMax = 200
)

// Alias returns the name that a topic has in its store if another topic's name differs only in case.
func Alias(topic, topicID string) string {
	return topic[:min(len(topic), aliasPrefixBytesMax)] + "." + topicID
}

func aliased(p storage.Partition) storage.Partition {
	p.Topic = Alias(p.Topic, p.TopicID)
	return p
}

// storedNames records which partitions use their own names in the stores.
type storedNames struct {
	mu iolock.Mutex // held while a name is chosen
	// owners has, by the folder of a store, the partitions by their names in lower case. The inner map is nil if the file
	// system is case-sensitive. A partition that was only found on disk has no topic id.
	owners map[string]map[string]storage.Partition
	// aliases has the names of the files in aliasesName.
	aliases map[string]bool
}

// readAliases lists the aliases once, so that opening a partition needs no I/O for its name.
func (d *Dir) readAliases() error {
	entries, err := d.FS.ReadDir(filepath.Join(d.Path, aliasesName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) { // earlier versions have allowed a file of that name
		return explain(d.Path, err)
	}
	d.names.aliases = make(map[string]bool)
	for _, e := range entries {
		d.names.aliases[e.Name()] = true
	}
	return nil
}

func ownerKey(p storage.Partition) string { return strings.ToLower(p.String()) }

func aliasFile(p storage.Partition) string { return fmt.Sprintf("%s-%d", p.TopicID, p.ID) }

// StoredName returns the name that a partition has in the store with this folder. It changes nothing.
func (d *Dir) StoredName(folder string, p storage.Partition) (storage.Partition, error) {
	d.names.mu.Lock()
	defer d.names.mu.Unlock()
	return d.storedNameLocked(folder, p, false)
}

// ReserveName is StoredName for a partition that is about to be opened, and perhaps created. The partition keeps the
// name until ReleaseName.
func (d *Dir) ReserveName(folder string, p storage.Partition, create bool) (storage.Partition, error) {
	d.names.mu.Lock()
	defer d.names.mu.Unlock()
	stored, err := d.storedNameLocked(folder, p, create)
	if err != nil {
		return stored, err
	}
	if stored != p && create && !d.names.aliases[aliasFile(p)] {
		return stored, d.storeAliasLocked(p)
	}
	if stored != p {
		return stored, nil
	}
	if owners := d.names.owners[folder]; owners != nil {
		owners[ownerKey(p)] = p
	}
	return p, nil
}

// ReleaseName frees the name or the alias of a partition that its store has deleted.
func (d *Dir) ReleaseName(folder string, p storage.Partition) error {
	d.names.mu.Lock()
	defer d.names.mu.Unlock()
	// A store may leave an empty directory, whose spelling the next partition would inherit.
	if owners := d.names.owners[folder]; owners[ownerKey(p)] == p && !vfs.MayExist(d.FS, filepath.Join(d.Path, folder, p.String())) {
		delete(owners, ownerKey(p))
	}
	if !d.names.aliases[aliasFile(p)] {
		return nil
	}
	aliases := filepath.Join(d.Path, aliasesName)
	if err := d.FS.Remove(filepath.Join(aliases, aliasFile(p))); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	delete(d.names.aliases, aliasFile(p))
	return d.FS.SyncDir(aliases)
}

func (d *Dir) storedNameLocked(folder string, p storage.Partition, create bool) (storage.Partition, error) {
	if d.names.aliases[aliasFile(p)] || create && d.looksLikeAliasLocked(p) {
		return aliased(p), nil
	}
	// An existing partition without an alias has its own name, perhaps in a directory that a deleted topic has left with
	// another spelling. Only the default store would quarantine another topic's log in that place.
	keepsName := !create && folder != LogsName
	owners, err := d.ownersLocked(folder)
	if err != nil {
		return p, err
	}
	if owner, isTaken := owners[ownerKey(p)]; isTaken && owner.Topic != p.Topic && !keepsName {
		return aliased(p), nil
	}
	return p, nil
}

// looksLikeAliasLocked reports whether the name of p ends like the alias of another partition.
func (d *Dir) looksLikeAliasLocked(p storage.Partition) bool {
	suffix := p.Topic[strings.LastIndexByte(p.Topic, '.')+1:]
	return d.names.aliases[aliasFile(storage.Partition{TopicID: strings.ToLower(suffix), ID: p.ID})]
}

// ownersLocked returns the owners of the names in a store. The first call reads them from the disk.
func (d *Dir) ownersLocked(folder string) (map[string]storage.Partition, error) {
	owners, isKnown := d.names.owners[folder]
	if isKnown {
		return owners, nil
	}
	probe := filepath.Join(d.Path, strings.ToUpper(propertiesName))
	if folder == LogsName { // it may be a file system of its own
		probe = filepath.Join(d.Path, LogsName, ".CANARY")
	}
	ignoresCase, err := d.exists(probe)
	if ignoresCase {
		owners, err = d.readOwners(folder)
	}
	if err != nil {
		return nil, err
	}
	if d.names.owners == nil {
		d.names.owners = make(map[string]map[string]storage.Partition)
	}
	d.names.owners[folder] = owners
	return owners, nil
}

// readOwners lists the partitions in a store's folder. A quarantined log keeps its name, because a repair brings it back.
func (d *Dir) readOwners(folder string) (map[string]storage.Partition, error) {
	var names []string
	if folder == LogsName {
		for _, path := range d.Quarantined() {
			name := filepath.Base(path) // "<topic>-<partition>.<topic id>"
			at := strings.LastIndexByte(name, '-') + 1
			number, _, _ := strings.Cut(name[at:], ".")
			names = append(names, name[:at]+number)
		}
	}
	entries, err := d.FS.ReadDir(filepath.Join(d.Path, folder))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	owners := make(map[string]storage.Partition)
	for _, name := range names {
		if topic, id, ok := kafkalog.ParsePartitionDir(name); ok {
			p := storage.Partition{Topic: topic, ID: id}
			owners[ownerKey(p)] = p
		}
	}
	return owners, nil
}

// storeAliasLocked durably records that p has an alias. It first migrates the directory, because older releases would
// quarantine the other topic's log.
func (d *Dir) storeAliasLocked(p storage.Partition) error {
	if err := d.Migrate(); err != nil {
		return err
	}
	folder := filepath.Join(d.Path, aliasesName)
	if err := vfs.MakeDirs(d.FS, folder); err != nil {
		return err
	}
	if err := vfs.WriteNew(d.FS, filepath.Join(folder, aliasFile(p)), nil); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := d.FS.SyncDir(folder); err != nil {
		return err
	}
	d.names.aliases[aliasFile(p)] = true
	return nil
}

// OfferAs gives the directory of p in adopt the name under which the store looks for it. undo restores the operator's
// name, unless the store has taken the directory.
func (d *Dir) OfferAs(p, stored storage.Partition) (undo func(), _ error) {
	given := filepath.Join(d.Path, "adopt", p.String())
	offered := filepath.Join(d.Path, "adopt", stored.String())
	err := d.FS.Rename(given, offered)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) { // an interrupted adoption has renamed it
		err = nil
	}
	return func() { _ = d.FS.Rename(offered, given) }, err // the health check reports a directory that stays
}

func (d *Dir) exists(path string) (bool, error) {
	_, err := d.FS.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
