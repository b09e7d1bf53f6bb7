package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// topicStore reads and writes topics and their epochs in the metadata store. In a cluster it joins them with their
// assignments.
type topicStore struct {
	peers *Peers
	pool  pluginSource
	log   *slog.Logger

	unstored unstoredFlags
}

// connect returns the metadata store. It waits a few seconds for its plugin.
func (ts *topicStore) connect(ctx context.Context) (metadata.Store, error) {
	ctx, cancel := ts.withTimeout(ctx)
	defer cancel()
	s, err := ts.pool.Metadata(ctx)
	if err != nil {
		return nil, errcode.Wrap(errcode.MetadataUnavailable, err, "the metadata plugin does not answer", "nothing was changed; try again")
	}
	return s, nil
}

// withTimeout limits a few calls to the metadata plugin. The limit is longer on a slow machine.
func (ts *topicStore) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, ts.pool.Stretch(metadataTimeout))
}

// read reads the current metadata of a topic.
func (ts *topicStore) read(ctx context.Context, store metadata.Store, name string) (catalog.Topic, error) {
	meta, err := catalog.Get(ctx, store, name)
	if err != nil || !ts.peers.inCluster() {
		return meta, err
	}
	ts.unstored.addTo(&meta)
	parts, err := catalog.Parts(ctx, store, meta.ID)
	if err == nil {
		err = addLeaders(&meta, parts)
	}
	return meta, err
}

// reread reads the current metadata of a served topic. A leader epoch may have changed since the last read.
func (ts *topicStore) reread(ctx context.Context, store metadata.Store, t *Topic) (catalog.Topic, error) {
	meta, err := ts.read(ctx, store, t.Meta.Name)
	if err == nil && meta.ID != t.Meta.ID {
		err = catalog.ErrUnknown
	}
	if errors.Is(err, catalog.ErrUnknown) && ts.peers.inCluster() {
		return meta, errcode.Wrap(errcode.UnknownTopic, err, fmt.Sprintf("topic %s was deleted at another broker", t.Meta.Name), "TOPIC LIST shows the topics")
	}
	if err != nil {
		return meta, errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be read from metadata%s", t.Meta.Name, because(err)),
			"nothing was changed; check with TOPIC LIST, then try again")
	}
	return meta, nil
}

func (ts *topicStore) readAll(ctx context.Context, store metadata.Store) (catalog.Contents, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	contents, err := catalog.Load(ctx, store)
	if err != nil || !ts.peers.inCluster() {
		return contents, err
	}
	parts, err := catalog.AllParts(ctx, store)
	if err != nil {
		return contents, err
	}
	topics := contents.Topics[:0]
	for _, meta := range contents.Topics {
		if err := addLeaders(&meta, parts[meta.ID]); err != nil {
			ts.log.Error("topic is offline", "topic", meta.Name, "err", err)
			continue
		}
		ts.unstored.addTo(&meta)
		topics = append(topics, meta)
	}
	contents.Topics = topics
	return contents, nil
}

// rewrite changes a topic in the metadata. Leader epochs that were advanced concurrently are kept. It returns
// errOvertaken if the topic is not the one that t was made from.
func (ts *topicStore) rewrite(ctx context.Context, store metadata.Store, t *Topic, change func(m *catalog.Topic)) (catalog.Topic, error) {
	for try := 1; ; try++ {
		meta, err := ts.reread(ctx, store, t)
		if err != nil {
			return meta, err
		}
		if ts.peers.inCluster() && meta.Version != t.Meta.Version {
			return meta, errOvertaken
		}
		before := meta.Tier
		change(&meta)
		err = catalog.UpdateTier(ctx, store, &meta, before)
		if err == nil {
			return meta, nil
		}
		if !errors.Is(err, catalog.ErrUnknown) || try == advanceTries {
			return meta, errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be written to metadata%s", t.Meta.Name, because(err)),
				"check with TOPIC INFO, then try again")
		}
	}
}

// unassign deletes the assignments of a topic that the catalog has refused for a reason. After an unknown outcome they
// stay, because the topic may exist. An adopted topic may have the id of one that exists.
func (ts *topicStore) unassign(ctx context.Context, store metadata.Store, refused catalog.Topic, reason error) {
	known := errors.Is(reason, catalog.ErrExists) || errors.Is(reason, catalog.ErrCollision) || errors.Is(reason, catalog.ErrUnknown)
	if !ts.peers.inCluster() || refused.Adopt || !known {
		return
	}
	if err := catalog.DeleteParts(ctx, store, refused.ID); err != nil {
		ts.log.Warn("the brokers of a topic that was not created remain in the metadata", "topic", refused.Name, "id", refused.ID, "err", err)
	}
}

// addLeaders completes a topic of a cluster with the leaders and epochs of its partitions.
func addLeaders(meta *catalog.Topic, parts []catalog.Assignment) error {
	if len(parts) < int(meta.Partitions) {
		return fmt.Errorf("only %d of the %d partitions of topic %s have a broker", len(parts), meta.Partitions, meta.Name)
	}
	meta.Parts = parts
	for i := range parts {
		if i < len(meta.Epochs) {
			meta.Epochs[i] = parts[i].Epoch
		}
	}
	return nil
}

// errOvertaken means that another broker has changed a topic since this one has read it.
var errOvertaken = tiercatalog.ErrOvertaken

// because returns the text of the metadata backend's error for a client, if the error may disappear without an
// operator.
func because(err error) string {
	if pluginpool.Temporary(err) {
		return " (" + err.Error() + ")"
	}
	return ""
}
