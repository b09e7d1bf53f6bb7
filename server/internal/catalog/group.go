package catalog

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// groupsPrefix precedes the name of a consumer group.
const groupsPrefix = "/groups/"

// Group is a consumer group as the metadata store keeps it. Its members and positions are elsewhere.
type Group struct {
	Name      string            `json:"name"`
	ID        string            `json:"id"` // 32 hex digits; differs after the group was deleted and created again
	Settings  map[string]string `json:"settings,omitempty"`
	Consumer  json.RawMessage   `json:"consumer,omitempty"`  // configuration that JetStream's API has got; nil: the API did not create the group
	Owner     string            `json:"owner,omitempty"`     // reference of the user whose rights dead letters need; empty: there were no users
	Transient bool              `json:"transient,omitempty"` // one of Kafka's clients has created it, and it ends with its members and positions
	TopicID   string            `json:"topic_id,omitempty"`  // with Consumer: of its stream; empty from earlier versions
	Mirror    string            `json:"mirror,omitempty"`    // that has last copied the group, with its id, from another cluster
	Damage    string            `json:"damage,omitempty"`    // why the stored value cannot be read; such a group can only be deleted
	Volatile  bool              `json:"-"`                   // neither the group nor its progress is stored
	Version   metadata.Version  `json:"-"`

	storedKey string // set with Damage, because the name may not lead to the key
}

// key returns the group's key. Names of queue groups have bytes that keys cannot have, and dots: these are written as a dot
// and two hex digits. A long name is replaced by its hash.
func (g Group) key() string {
	if g.storedKey != "" {
		return g.storedKey
	}
	if group.IsLong(g.Name) {
		return fmt.Sprintf("%slong.name-%x", groupsPrefix, sha256.Sum256([]byte(g.Name)))
	}
	key := []byte(groupsPrefix)
	for i := range len(g.Name) {
		switch c := g.Name[i]; {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == '-':
			key = append(key, c)
		default:
			key = fmt.Appendf(key, ".%02X", c)
		}
	}
	return string(key)
}

// Groups reads all groups.
func Groups(ctx context.Context, s metadata.Store) ([]Group, error) {
	snap, err := s.List(ctx, groupsPrefix)
	if err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	all := make([]Group, 0, len(snap.Entries))
	for _, e := range snap.Entries {
		all = append(all, decodeGroup(e))
	}
	return all, nil
}

// decodeGroup sets Damage if the value is invalid. The name and the id then come from the key, unless they are intact.
func decodeGroup(e metadata.Entry) Group {
	g := Group{Version: e.Version}
	err := json.Unmarshal(e.Value, &g)
	isIdentified := e.Key == g.key() && g.ID != ""
	if err == nil && isIdentified {
		return g
	}
	if err == nil {
		err = fmt.Errorf("it is of group %.80q with id %.40q", g.Name, g.ID)
	}
	if !isIdentified {
		hash := sha256.Sum256([]byte(e.Key))
		g = Group{Name: nameInKey(e.Key), ID: hex.EncodeToString(hash[:16]), Version: e.Version}
	}
	g.Damage = fmt.Sprintf("read %s: %v", e.Key, err)
	g.storedKey = e.Key
	return g
}

// nameInKey reverses Group.key. For the hash of a long name, it returns the end of the key.
func nameInKey(key string) string {
	escaped := strings.TrimPrefix(key, groupsPrefix)
	name, err := url.PathUnescape(strings.ReplaceAll(escaped, ".", "%"))
	if err != nil {
		return escaped
	}
	return name
}

// CreateGroup adds a group. If one of that name exists, it returns that one and ErrExists.
func CreateGroup(ctx context.Context, s metadata.Store, g Group) (Group, error) {
	g.Version = metadata.Absent
	created, err := putGroup(ctx, s, g)
	if !isConflict(err) {
		return created, err
	}
	e, err := s.Get(ctx, g.key())
	if err != nil {
		return g, fmt.Errorf("read group %s: %w", g.Name, err)
	}
	return decodeGroup(e), ErrExists
}

// errNoGroup says that a group was deleted.
var errNoGroup = errors.New("it does not exist any more")

// UpdateGroup writes g back.
func UpdateGroup(ctx context.Context, s metadata.Store, g Group) (Group, error) {
	updated, err := putGroup(ctx, s, g)
	if !isConflict(err) {
		return updated, err
	}
	if g.Version, err = groupVersion(ctx, s, g); err != nil {
		return g, err
	}
	return putGroup(ctx, s, g)
}

// groupVersion reads the version of a group. It differs from the known one after a change whose outcome was not reported.
func groupVersion(ctx context.Context, s metadata.Store, g Group) (metadata.Version, error) {
	e, err := s.Get(ctx, g.key())
	if errors.Is(err, metadata.ErrNotFound) {
		return 0, errNoGroup
	}
	if err != nil {
		return 0, fmt.Errorf("read group %s: %w", g.Name, err)
	}
	if decodeGroup(e).ID != g.ID {
		return 0, errNoGroup
	}
	return e.Version, nil
}

func putGroup(ctx context.Context, s metadata.Store, g Group) (Group, error) {
	value, err := json.Marshal(g)
	if err != nil {
		return g, fmt.Errorf("encode group %s: %w", g.Name, err)
	}
	_, err = s.Commit(ctx, metadata.Txn{
		Guards: []metadata.Guard{{Key: g.key(), Version: g.Version}}, Puts: []metadata.Put{{Key: g.key(), Value: value}},
	})
	if err == nil {
		g.Version++
	}
	return g, err
}

// DeleteGroup removes g, and records that. It returns nil if g does not exist any more.
func DeleteGroup(ctx context.Context, s metadata.Store, g Group) error {
	for {
		revision, err := s.Commit(ctx, metadata.Txn{
			Guards: []metadata.Guard{{Key: g.key(), Version: g.Version}}, Deletes: []string{g.key()},
			Puts: []metadata.Put{recordOfDeletion(backup.DeletedGroup, g.ID)},
		})
		if err == nil {
			afterDeletion(ctx, s, revision)
		}
		if !isConflict(err) {
			return err
		}
		if g.Version, err = groupVersion(ctx, s, g); errors.Is(err, errNoGroup) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// restoringKey returns the key that exists while the state of a coordinator partition's groups is being replaced by
// their checkpoints.
func restoringKey(id partition.ID) string {
	if id == 0 {
		return "/restoring/groups"
	}
	return "/restoring/groups-" + strconv.Itoa(int(id))
}

// BeginRestore notes that the state of the groups is incomplete until EndRestore.
func BeginRestore(ctx context.Context, s metadata.Store, id partition.ID) error {
	_, err := s.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: restoringKey(id), Value: []byte("{}")}}})
	return err
}

// EndRestore notes that the state of the groups is complete.
func EndRestore(ctx context.Context, s metadata.Store, id partition.ID) error {
	_, err := s.Commit(ctx, metadata.Txn{Deletes: []string{restoringKey(id)}})
	return err
}

// ErrRestoring means that the state of a coordinator partition's groups is incomplete.
var ErrRestoring = errors.New("GROUP RESTORE was interrupted; repeat it")

// CheckRestored returns ErrRestoring between BeginRestore and EndRestore.
func CheckRestored(ctx context.Context, s metadata.Store, id partition.ID) error {
	_, err := s.Get(ctx, restoringKey(id))
	switch {
	case errors.Is(err, metadata.ErrNotFound):
		return nil
	case err != nil:
		return fmt.Errorf("read %s: %w", restoringKey(id), err)
	}
	return ErrRestoring
}

// checkpointsPrefix precedes the id of a group and the number of a part.
const checkpointsPrefix = "/checkpoints/"

const (
	// checkpointBytes limits one value. ZooKeeper stores reread everything after a value above 4 KiB.
	checkpointBytes = 3 << 10
	// CheckpointPuts limits one transaction to 75 KiB, for the same reason. Twice as many operations stay within
	// metadata.OperationsMin.
	CheckpointPuts = 25
)

// Position is the next offset of a group in a partition.
type Position struct {
	Topic     string        `json:"topic"`
	TopicID   string        `json:"id"`
	Partition partition.ID  `json:"partition"`
	Next      record.Offset `json:"next"`
}

// Checkpoint is a copy of a group's positions, for the case that their log is lost.
type Checkpoint struct {
	GroupID   string
	Positions []Position
	Parts     int // number of keys that it uses
}

func (c Checkpoint) key(part int) string {
	return checkpointsPrefix + c.GroupID + "/" + strconv.Itoa(part)
}

// SaveCheckpoints replaces the checkpoints of groups, several in one transaction. Parts is that of the earlier checkpoint;
// SaveCheckpoints sets it to the new number. After an error it is unchanged, and a checkpoint may mix old and new positions.
func SaveCheckpoints(ctx context.Context, s metadata.Store, all ...*Checkpoint) error {
	var txn metadata.Txn
	flush := func(last bool) (err error) {
		if n := txn.Operations(); len(txn.Puts) == CheckpointPuts || n == 2*CheckpointPuts || last && n > 0 {
			_, err = s.Commit(ctx, txn)
			txn = metadata.Txn{}
		}
		return err
	}
	parts := make([]int, len(all))
	for i, c := range all {
		for rest := c.Positions; len(rest) > 0; parts[i]++ {
			n := 0
			size := 0
			for n < len(rest) && size < checkpointBytes {
				size += len(rest[n].Topic) + 100
				n++
			}
			value, err := json.Marshal(rest[:n])
			if err != nil {
				return fmt.Errorf("encode committed offsets: %w", err)
			}
			txn.Puts = append(txn.Puts, metadata.Put{Key: c.key(parts[i]), Value: value})
			rest = rest[n:]
			if err := flush(false); err != nil {
				return err
			}
		}
		for old := c.Parts - 1; old >= parts[i]; old-- { // the highest first, so that an error leaves no gap
			txn.Deletes = append(txn.Deletes, c.key(old))
			if err := flush(false); err != nil {
				return err
			}
		}
	}
	if err := flush(true); err != nil {
		return err
	}
	for i, c := range all {
		c.Parts = parts[i]
	}
	return nil
}

// Checkpoints reads all checkpoints, by group id.
func Checkpoints(ctx context.Context, s metadata.Store) (map[string]Checkpoint, error) {
	snap, err := s.List(ctx, checkpointsPrefix)
	if err != nil {
		return nil, fmt.Errorf("list checkpoints: %w", err)
	}
	all := make(map[string]Checkpoint)
	for _, e := range snap.Entries {
		var positions []Position
		if err := json.Unmarshal(e.Value, &positions); err != nil {
			return nil, fmt.Errorf("read %s: %w", e.Key, err)
		}
		id, _, _ := strings.Cut(strings.TrimPrefix(e.Key, checkpointsPrefix), "/")
		c := all[id]
		all[id] = Checkpoint{GroupID: id, Positions: append(c.Positions, positions...), Parts: c.Parts + 1}
	}
	return all, nil
}
