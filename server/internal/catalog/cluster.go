package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// ClusterPrefix precedes the keys about the cluster itself.
const ClusterPrefix = "/cluster/"

const (
	clusterIDKey  = "/cluster/id"
	levelKey      = "/cluster/level"
	secretKey     = "/cluster/secret"
	copyingKey    = "/cluster/copying"
	generationKey = "/cluster/generation"
	expectedKey   = "/cluster/expected"
	controllerKey = "/controller"
	brokersPrefix = "/brokers/"
	livePrefix    = "/live/"
)

// Cluster describes the cluster that a metadata store belongs to.
type Cluster struct {
	ID string // empty: the store belongs to none
	// Level is the highest that all brokers support. 0: the store belongs to a broker of an earlier version, which
	// knows no other brokers.
	Level   int
	Secret  []byte // with which brokers authenticate to each other if no file has another; nil: none is stored
	Copying string // the id of a directory whose metadata is being copied here; empty: none is

	// Generation counts how often the store was rebuilt from the brokers' copies.
	Generation int64
	// Expected is the number of brokers that a new cluster waits for. 0: it does not wait, or they have joined.
	Expected int

	version, copying metadata.Version // of the keys with ID and Copying
}

// ReadCluster reads the keys of the cluster.
func ReadCluster(ctx context.Context, s metadata.Store) (c Cluster, err error) {
	read := func(key string) (string, metadata.Version) {
		if err != nil {
			return "", metadata.Absent
		}
		e, getErr := s.Get(ctx, key)
		if getErr != nil && !errors.Is(getErr, metadata.ErrNotFound) {
			err = getErr
		}
		return string(e.Value), e.Version
	}
	c.ID, c.version = read(clusterIDKey)
	c.Copying, c.copying = read(copyingKey)
	if secret, _ := read(secretKey); secret != "" {
		c.Secret = []byte(secret)
	}
	if level, _ := read(levelKey); level != "" && err == nil {
		if c.Level, err = strconv.Atoi(level); err != nil {
			err = fmt.Errorf("read %s: %w", levelKey, err)
		}
	}
	if generation, _ := read(generationKey); generation != "" && err == nil {
		if c.Generation, err = strconv.ParseInt(generation, 10, 64); err != nil {
			err = fmt.Errorf("read %s: %w", generationKey, err)
		}
	}
	if expected, _ := read(expectedKey); expected != "" && err == nil {
		c.Expected, err = strconv.Atoi(expected)
		if err != nil {
			err = fmt.Errorf("read %s: %w", expectedKey, err)
		}
	}
	return c, err
}

// FoundCluster makes the store that of a new cluster, or of one whose broker was updated. It returns false if another
// broker has done that, or has begun to copy its metadata, since c was read.
func FoundCluster(ctx context.Context, s metadata.Store, c Cluster) (bool, error) {
	t := metadata.Txn{
		Guards: []metadata.Guard{{Key: levelKey, Version: metadata.Absent}, {Key: copyingKey, Version: c.copying}},
		Puts: []metadata.Put{
			{Key: clusterIDKey, Value: []byte(c.ID)},
			{Key: levelKey, Value: strconv.AppendInt(nil, int64(c.Level), 10)}, {Key: secretKey, Value: c.Secret},
		},
	}
	if c.Expected > 0 {
		t.Puts = append(t.Puts, metadata.Put{Key: expectedKey, Value: []byte(strconv.Itoa(c.Expected))})
	}
	if c.copying != metadata.Absent {
		t.Deletes = []string{copyingKey}
	}
	_, err := s.Commit(ctx, t)
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}

// MarkFormed stores that the cluster waits for no more brokers.
func MarkFormed(ctx context.Context, s metadata.Store) error {
	_, err := s.Commit(ctx, metadata.Txn{Deletes: []string{expectedKey}})
	return err
}

// RaiseLevel replaces a level of the cluster. Another broker may have done it.
func RaiseLevel(ctx context.Context, s metadata.Store, from, to int) error {
	e, err := s.Get(ctx, levelKey)
	if err != nil || string(e.Value) != strconv.Itoa(from) {
		return err
	}
	_, err = s.Commit(ctx, metadata.Txn{
		Guards: []metadata.Guard{{Key: levelKey, Version: e.Version}}, Puts: []metadata.Put{{Key: levelKey, Value: strconv.AppendInt(nil, int64(to), 10)}},
	})
	if isConflict(err) {
		return nil
	}
	return err
}

// Broker is a broker that has joined the cluster, running or not.
type Broker struct {
	ID          int32            `json:"-"`
	Directory   string           `json:"directory"`         // random id of its data directory
	Incarnation int64            `json:"incarnation"`       // counts its registrations; equal to Version, so that it can be guarded
	Since       int64            `json:"since,omitempty"`   // the incarnation with which the directory has replaced another
	Address     string           `json:"address,omitempty"` // for other brokers, at the last registration
	Process     string           `json:"process,omitempty"` // random id of the process that has registered last
	Rack        string           `json:"rack,omitempty"`
	Version     metadata.Version `json:"-"`
	Standing    `json:"-"`       // only from ReadRoster and BrokersIn
}

// Brokers reads all brokers, also the removed ones.
func Brokers(ctx context.Context, s metadata.Store) ([]Broker, error) {
	snap, err := s.List(ctx, brokersPrefix)
	if err != nil {
		return nil, fmt.Errorf("list brokers: %w", err)
	}
	return decodeBrokers(snap.Entries)
}

func decodeBrokers(entries []metadata.Entry) ([]Broker, error) {
	all := make([]Broker, 0, len(entries))
	for _, e := range entries {
		b := Broker{Version: e.Version}
		id, err := idIn(e.Key, brokersPrefix)
		if err = errors.Join(err, json.Unmarshal(e.Value, &b)); err != nil {
			return nil, fmt.Errorf("read %s: %w", e.Key, err)
		}
		b.ID = id
		all = append(all, b)
	}
	return all, nil
}

func idIn(key, prefix string) (int32, error) {
	n, err := strconv.ParseUint(strings.TrimPrefix(key, prefix), 10, 31)
	return int32(n), err
}

func brokerKey(id int32) string { return brokersPrefix + strconv.Itoa(int(id)) }
func liveKey(id int32) string   { return livePrefix + strconv.Itoa(int(id)) }

// UpdateBroker stores a new registration of a broker. It returns false if the broker was changed at the same time, or
// exists although b.Version says that it does not.
func UpdateBroker(ctx context.Context, s metadata.Store, b Broker) (bool, error) {
	text, err := json.Marshal(b)
	if err != nil {
		return false, err
	}
	_, err = s.Commit(ctx, metadata.Txn{
		Guards: []metadata.Guard{{Key: brokerKey(b.ID), Version: b.Version}}, Puts: []metadata.Put{{Key: brokerKey(b.ID), Value: text}},
	})
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}

// LiveBroker is a running broker. It exists as long as the broker's session.
type LiveBroker struct {
	ID          int32              `json:"-"`
	Incarnation int64              `json:"incarnation"`
	Address     string             `json:"address"`              // HOST:PORT for clients
	Peers       string             `json:"peers"`                // HOST:PORT for other brokers
	HTTP        string             `json:"http,omitempty"`       // HOST:PORT for monitoring
	Kafka       string             `json:"kafka,omitempty"`      // HOST:PORT for Kafka's clients
	KafkaMore   string             `json:"kafka_more,omitempty"` // the same for the ports after the first, joined by commas
	WebSocket   string             `json:"websocket,omitempty"`  // HOST:PORT for such clients
	Level       int                `json:"level"`                // highest level that it supports
	Software    string             `json:"version"`
	Full        bool               `json:"full,omitempty"`      // its disk is nearly full
	SlowDisk    bool               `json:"slow_disk,omitempty"` // the cluster avoids its disk
	NoTier      bool               `json:"no_tier,omitempty"`   // it has no tier.url
	Session     metadata.SessionID `json:"-"`
	// FollowerFetch means that it serves Kafka's clients as a follower.
	FollowerFetch bool `json:"follower_fetch,omitempty"`
	// Plugins are those that it can run, as KIND/NAME.
	Plugins []string `json:"plugins,omitempty"`
}

// EncodeKafka returns Kafka and KafkaMore of a LiveBroker.
func EncodeKafka(addresses []string) (first, more string) {
	first, more, _ = strings.Cut(strings.Join(addresses, ","), ",")
	return first, more
}

// KafkaAddresses is the reverse of EncodeKafka.
func (b LiveBroker) KafkaAddresses() []string {
	return strings.FieldsFunc(b.Kafka+","+b.KafkaMore, func(r rune) bool { return r == ',' })
}

// LiveBrokers reads the running brokers, and the revision from which their changes can be watched below LivePrefix.
func LiveBrokers(ctx context.Context, s metadata.Store) ([]LiveBroker, metadata.Revision, error) {
	snap, err := s.List(ctx, livePrefix)
	if err != nil {
		return nil, 0, fmt.Errorf("list running brokers: %w", err)
	}
	all := make([]LiveBroker, 0, len(snap.Entries))
	for _, e := range snap.Entries {
		b := LiveBroker{Session: e.Session}
		id, err := idIn(e.Key, livePrefix)
		if err = errors.Join(err, json.Unmarshal(e.Value, &b)); err != nil {
			return nil, 0, fmt.Errorf("read %s: %w", e.Key, err)
		}
		b.ID = id
		all = append(all, b)
	}
	return all, snap.Revision, nil
}

// LivePrefix precedes the ids of running brokers.
const LivePrefix = livePrefix

// Register makes a broker one that runs, in its session. It takes the entry over from the session before, which may be
// that of an earlier process. The broker must still have the version in registered. Otherwise Register returns false.
func Register(ctx context.Context, s metadata.Store, b LiveBroker, registered Broker, before metadata.SessionID) (bool, error) {
	text, err := json.Marshal(b)
	if err != nil {
		return false, err
	}
	_, err = s.Commit(ctx, metadata.Txn{
		Guards: []metadata.Guard{{Key: brokerKey(b.ID), Version: registered.Version}},
		Puts:   []metadata.Put{{Key: liveKey(b.ID), Value: text, Session: b.Session, From: before}},
	})
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}

// Controller is the broker that does what one broker must do for the cluster.
type Controller struct {
	Broker      int32 `json:"broker"`
	Incarnation int64 `json:"incarnation"`
}

// BecomeController makes a broker the controller in its session, unless another broker is. It takes the role over from
// an earlier session of the same broker.
func BecomeController(ctx context.Context, s metadata.Store, c Controller, session metadata.SessionID) (bool, error) {
	put := metadata.Put{Key: controllerKey, Session: session}
	guard := metadata.Guard{Key: controllerKey, Version: metadata.Absent}
	switch e, err := s.Get(ctx, controllerKey); {
	case errors.Is(err, metadata.ErrNotFound):
	case err != nil:
		return false, err
	case e.Session == session:
		return true, nil
	default:
		var now Controller
		if err := json.Unmarshal(e.Value, &now); err != nil || now.Broker != c.Broker || now.Incarnation > c.Incarnation {
			return false, err
		}
		put.From = e.Session
		guard.Version = e.Version
	}
	var err error
	if put.Value, err = json.Marshal(c); err != nil {
		return false, err
	}
	_, err = s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{guard}, Puts: []metadata.Put{put}})
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}

// ReadController returns the controller, or NoBroker.
func ReadController(ctx context.Context, s metadata.Store) (Controller, error) {
	c := Controller{Broker: NoBroker}
	e, err := s.Get(ctx, controllerKey)
	if errors.Is(err, metadata.ErrNotFound) {
		return c, nil
	}
	if err == nil {
		err = json.Unmarshal(e.Value, &c)
	}
	return c, err
}
