package tiercatalog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

const (
	descriptionName   = "topic.json"
	descriptionFormat = 1
)

func descriptionKey(id string) string { return id + "/" + descriptionName }

// Description is the content of topic.json. It can lag behind the metadata of its owner.
type Description struct {
	ID           string            `json:"-"`
	Format       int               `json:"format"`
	Name         string            `json:"name"`
	Owner        string            `json:"owner"`
	Partitions   int32             `json:"partitions"`
	Plan         partition.Plan    `json:"plan"`
	Settings     map[string]string `json:"settings"`
	Stream       json.RawMessage   `json:"stream,omitempty"`
	Transactions bool              `json:"transactions,omitempty"`

	// Earlier versions write none of these.
	Cluster  string         `json:"cluster,omitempty"`
	Bridging bridging.Topic `json:"bridging,omitzero"`
	Seal     group.Seal     `json:"seal,omitzero"`
	CopyOf   string         `json:"copy_of,omitempty"` // see catalog.Restored.OriginTier
}

// DescriptionOf describes a tiered topic.
func DescriptionOf(t *catalog.Topic) Description {
	return Description{
		ID: t.Tier.ID, Format: descriptionFormat, Name: t.Name, Owner: t.Tier.Owner, Partitions: t.Partitions, Plan: t.Plan,
		Settings: t.Settings, Stream: t.Stream, Transactions: t.Transactions, Seal: t.Seal, CopyOf: t.OriginTier,
		Bridging: t.Lineage().WithAncestor(bridging.Ancestor{ID: t.ID}),
	}
}

// Describe makes topic.json equal to the metadata. It reads them after the object, so it never replaces newer content.
func (w *Owner) Describe(ctx context.Context, name string, t catalog.Tier) error {
	before, info, err := w.opt.Bucket.Read(ctx, descriptionKey(t.ID))
	if err != nil && !errors.Is(err, objects.ErrMissing) {
		return err
	}
	var meta catalog.Topic
	err = w.withMetadata(ctx, func(ctx context.Context, s metadata.Store) (err error) {
		meta, err = catalog.Get(ctx, s, name)
		return err
	})
	if errors.Is(err, catalog.ErrUnknown) {
		return nil
	}
	if err != nil || meta.Tier != t {
		return err
	}
	d := DescriptionOf(&meta)
	d.Cluster = w.opt.Cluster()
	text, err := json.Marshal(d)
	if err != nil || bytes.Equal(text, before) {
		return err
	}
	if err := w.CheckTopic(ctx, t); err != nil {
		return err
	}
	_, err = w.opt.Bucket.Write(ctx, descriptionKey(t.ID), text, objects.Condition{Absent: info.Version == "", Version: info.Version})
	return err
}

// ErrUnreadable reports a topic.json that this version cannot use.
var ErrUnreadable = errors.New("it is damaged, or from a later version")

// ReadDescription reads topic.json. After an error, the result has only the ID.
func ReadDescription(ctx context.Context, b *tier.Bucket, id string) (Description, error) {
	d := Description{ID: id}
	text, _, err := b.Read(ctx, descriptionKey(id))
	if err != nil {
		return d, err
	}
	if json.Unmarshal(text, &d) != nil || !d.isValid() {
		return Description{ID: id}, fmt.Errorf("read %s: %w", descriptionKey(id), ErrUnreadable)
	}
	return d, nil
}

func (d *Description) isValid() bool {
	return d.Format == descriptionFormat && address.ValidTopic(d.Name) == nil && d.Settings["tier"] == "on" &&
		d.Partitions >= 1 && d.Partitions <= partition.CountMax
}

// listPage is small, because most keys of a page are skipped.
const listPage = 200

// listIDs returns the tier ids that have a description. It needs at most one request for each topic, however long that is.
func listIDs(ctx context.Context, b *tier.Bucket) (ids []string, _ error) {
	for after := ""; ; {
		page, err := b.ListPage(ctx, "", after, listPage)
		for _, info := range page {
			id, name, isInFolder := strings.Cut(info.Key, "/")
			after = info.Key
			if isInFolder {
				after = max(after, id+"/t") // the folders of partitions precede it
			}
			if name == descriptionName && catalog.IsTierID(id) {
				ids = append(ids, id)
			}
		}
		if len(page) < listPage {
			return ids, err
		}
	}
}

// Topic is a Description that is completed from the manifests.
type Topic struct {
	Description
	Parts          []Part
	Describer      string // the owner that has written the description
	IsReleased     bool   // all partitions are
	Offsets, Bytes int64
	Written        int64 // as in manifest.Object; 0: there is none
	IsShared       bool  // a takeover has reached only some partitions
	Damage         error // why List could not read all of it, or nil
}

// Inspect reads the manifests of a topic. They also show partitions and transactions that the description lacks.
func Inspect(ctx context.Context, b *tier.Bucket, d Description) (Topic, error) {
	t := Topic{Description: d, Describer: d.Owner}
	parts := make([]Part, d.Partitions)
	err := forFirstThenEach(ctx, len(parts), func(ctx context.Context, i int) (err error) {
		parts[i], err = summarize(ctx, b, d.ID, i)
		return err
	})
	if err != nil {
		return t, err
	}
	for len(parts) < partition.CountMax {
		next, err := summarize(ctx, b, d.ID, len(parts))
		if errors.Is(err, objects.ErrMissing) {
			break
		}
		if err != nil {
			return t, err
		}
		parts = append(parts, next)
		if !next.isNew {
			t.Partitions = max(t.Partitions, int32(len(parts)), next.partitions)
		}
	}
	t.Partitions = min(t.Partitions, int32(len(parts)))
	t.Owner = parts[0].owner
	t.Parts = parts[:t.Partitions]
	t.IsReleased = true
	for _, p := range t.Parts {
		t.IsReleased = t.IsReleased && p.Released
		t.Offsets += p.offsets
		t.Bytes += p.bytes
		t.Written = max(t.Written, p.written)
		t.Transactions = t.Transactions || p.hasHidden
		t.IsShared = t.IsShared || p.owner != t.Owner
	}
	return t, nil
}

// Part is what Inspect keeps of a manifest.
type Part struct {
	manifest.Handover
	End, Inherited record.Offset

	oldest                  int64 // Written of the first object; 0: there is none
	owner                   string
	offsets, bytes, written int64
	partitions              int32
	isNew, hasHidden        bool
}

func summarize(ctx context.Context, b *tier.Bucket, id string, part int) (Part, error) {
	m, err := b.ReadManifest(ctx, tier.FolderOf(id, partition.ID(part)))
	if err != nil {
		return Part{}, err
	}
	if m.Deleted {
		return Part{}, manifest.ErrDeleted
	}
	s := Part{
		Handover: m.Handover, End: m.End, Inherited: m.Inherited,
		owner: m.Owner, offsets: int64(m.End - m.Start), bytes: m.Bytes(), partitions: m.Partitions, isNew: m.IsNew(),
	}
	for i := range m.Objects {
		s.oldest = cmp.Or(s.oldest, m.Objects[i].Written)
		s.written = max(s.written, m.Objects[i].Written)
		s.hasHidden = s.hasHidden || m.Objects[i].Hidden > 0
	}
	return s, nil
}

// HasRecordsBefore reports whether an object was written before a time.
func (t *Topic) HasRecordsBefore(limit time.Time) bool {
	return slices.ContainsFunc(t.Parts, func(p Part) bool { return p.oldest != 0 && p.oldest < limit.UnixMilli() })
}

// IsDamage reports whether an error of ReadDescription or Inspect stays until the bucket is repaired.
func IsDamage(err error) bool {
	return errors.Is(err, ErrUnreadable) || errors.Is(err, manifest.ErrDamaged) || errors.Is(err, objects.ErrMissing)
}

// List returns the topics with a name or tier id, or all for "". It leaves the deleted ones out.
func List(ctx context.Context, b *tier.Bucket, wanted string) (all []Topic, _ error) {
	ids, err := listIDs(ctx, b)
	if err != nil {
		return nil, err
	}
	found := make([]*Topic, len(ids))
	err = ForEach(ctx, len(ids), func(ctx context.Context, i int) error {
		d, err := ReadDescription(ctx, b, ids[i])
		t := Topic{Description: d}
		isWanted := wanted == "" || wanted == d.Name || wanted == d.ID
		if err == nil && isWanted {
			t, err = Inspect(ctx, b, d)
		}
		switch {
		case errors.Is(err, manifest.ErrDeleted):
		case err != nil && !IsDamage(err):
			return err
		case isWanted:
			t.Damage = err
			found[i] = &t
		}
		return nil
	})
	for _, t := range found {
		if t != nil {
			all = append(all, *t)
		}
	}
	return all, err
}
