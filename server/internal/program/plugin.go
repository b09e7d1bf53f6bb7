//go:build linux || darwin

package program

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper"
	"github.com/trunkline-mq/trunkline/plugins/objects/dir"
	"github.com/trunkline-mq/trunkline/plugins/objects/s3"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/declarative"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/jump"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/plugins/storage/archive"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/memory"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
	"github.com/trunkline-mq/trunkline/server/internal/quorum/etcdserver"
)

// pluginConfig is the configuration that the server passes to a bundled plugin.
type pluginConfig struct {
	Data      string          `json:"data,omitempty"`    // the data directory, or that of objects/dir; absolute
	Reserve   int64           `json:"reserve,omitempty"` // bytes a store keeps free; -1: it decides
	Memory    int64           `json:"memory,omitempty"`  // bytes that a store in memory may take
	Zookeeper zookeeperConfig `json:"zookeeper,omitzero"`
	Etcd      etcd.Options    `json:"etcd,omitzero"`
	Quorum    quorum.Options  `json:"quorum,omitzero"`
	S3        s3.Options      `json:"s3,omitzero"`
	OIDC      []oidc.Provider `json:"oidc,omitempty"`

	Environment map[string]string `json:"environment,omitempty"` // variables of the server that plugins do not inherit
}

func selectVariables(env []string, isNeeded func(name string) bool) map[string]string {
	selected := make(map[string]string)
	for _, entry := range env {
		if name, value, _ := strings.Cut(entry, "="); isNeeded(name) {
			selected[name] = value
		}
	}
	return selected
}

type zookeeperConfig struct {
	Servers []string      `json:"servers"`
	Chroot  string        `json:"chroot"`
	Session time.Duration `json:"session"`
	Digest  string        `json:"digest,omitempty"`

	CAFile   string `json:"ca_file,omitempty"`
	CertFile string `json:"cert_file,omitempty"`
	KeyFile  string `json:"key_file,omitempty"`
	Key      string `json:"key,omitempty"` // PEM in place of KeyFile
}

// metadataOptions say which metadata plugin is started, and how. The server itself configures the plugin quorum, whose
// options depend on the data directory.
func metadataOptions(cfg config.Config) pluginpool.Metadata {
	m := pluginpool.Metadata{Name: cfg.Metadata}
	var plugin pluginConfig
	switch z, e := cfg.Zookeeper, cfg.Etcd; {
	case len(z.Servers) > 0:
		m.Advice = "start ZooKeeper there, or name other servers with --zookeeper"
		plugin.Zookeeper = zookeeperConfig{
			Servers: z.Servers, Chroot: z.Chroot, Session: cfg.Cluster.Session, Digest: z.Digest,
			CAFile: z.CAFile, CertFile: z.CertFile, KeyFile: z.KeyFile, Key: z.Key,
		}
	case len(e.Servers) > 0:
		m.Advice = "start etcd there, or name other servers with --etcd"
		plugin.Etcd = etcd.Options{
			Servers: e.Servers, Prefix: e.Prefix, Session: cfg.Cluster.Session, CompactAfter: e.CompactAfter, OperationsMax: e.OperationsMax,
			User: e.User, Password: e.Password, CAFile: e.CAFile, CertFile: e.CertFile, KeyFile: e.KeyFile, Key: e.Key,
		}
	default:
		return m
	}
	m.Config, _ = json.Marshal(plugin) // texts and numbers: this cannot fail
	return m
}

// kindVoter takes the place of a kind in the command with which the quorum plugin starts its member.
const kindVoter = "voter"

// runPlugin is the whole of a shipped plugin's process. It uses no shortcut that a third party's could not.
func runPlugin(kind, name string, stderr io.Writer) int {
	if kind == kindVoter && name == quorum.Name {
		return etcdserver.Run(os.Stdin, stderr)
	}
	p := sdk.Plugin{Kind: kind, Name: name, Version: version}
	var cfg pluginConfig
	var err error
	if kind == sdk.KindBridge {
		err = composeBridge(&p)
	} else if err = sdk.Config(&cfg); err == nil {
		err = compose(&p, cfg)
	}
	if err != nil {
		_, _ = fmt.Fprintf(stderr, "plugin %s/%s: %v\n", kind, name, err)
		return exitFailed
	}
	sdk.Serve(p)
	return exitOK
}

// openEmbedded opens the metadata file of a data directory.
func openEmbedded(data string, o embedded.Options) (*embedded.Store, error) {
	o.Path = filepath.Join(data, "meta", "embedded.db")
	if err := refuseLostMetadata(o.Path, filepath.Join(data, "logs")); err != nil {
		return nil, err
	}
	return embedded.Open(o)
}

// refuseLostMetadata refuses to make a new metadata file where there are partitions: they would belong to no topic.
func refuseLostMetadata(path, logs string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	entries, err := os.ReadDir(logs)
	if err != nil {
		return nil // there are none, or the store will report the error
	}
	for _, e := range entries {
		if _, _, ok := kafkalog.ParsePartitionDir(e.Name()); ok && e.IsDir() {
			return fmt.Errorf("metadata file %s is missing, but %s holds partitions: "+
				"restore the file from a backup, or move the partitions away to start without their topics",
				path, logs)
		}
	}
	return nil
}

// compose puts the implementation into p.
func compose(p *sdk.Plugin, cfg pluginConfig) (err error) {
	for name, value := range cfg.Environment {
		if err := os.Setenv(name, value); err != nil {
			return err
		}
	}
	switch p.Kind + "/" + p.Name {
	case "storage/filelog":
		p.Storage, err = filelog.New(filelog.Options{Data: cfg.Data, Reserve: cfg.Reserve, Logger: sdk.Logger()})
	case "storage/archive":
		var a *archive.Store
		if a, err = archive.New(archive.Options{Data: cfg.Data, Logger: sdk.Logger()}); err == nil {
			p.Storage = stream.Serve(a)
		}
	case "storage/memory":
		p.Storage, err = memory.New(memory.Options{Data: cfg.Data, Cap: cfg.Memory})
	case "metadata/embedded":
		p.Metadata, err = openEmbedded(cfg.Data, embedded.Options{Logger: sdk.Logger()})
	case "metadata/zookeeper":
		z := cfg.Zookeeper
		p.Metadata, err = zookeeper.Open(zookeeper.Options{
			RequireRenew: true,
			Servers:      z.Servers, Chroot: z.Chroot, Session: z.Session, Digest: z.Digest, Logger: sdk.Logger(),
			CAFile: z.CAFile, CertFile: z.CertFile, KeyFile: z.KeyFile, Key: z.Key,
		})
	case "metadata/etcd":
		cfg.Etcd.Logger = sdk.Logger()
		cfg.Etcd.ReadFile = smallfile.Read
		p.Metadata, err = etcd.Open(cfg.Etcd)
	case "metadata/quorum":
		cfg.Quorum.Logger = sdk.Logger()
		cfg.Quorum.SocketDir = sdk.SocketDir()
		cfg.Quorum.Command = []string{sys.Executable(), "plugin", kindVoter, quorum.Name}
		p.Metadata, err = quorum.Open(cfg.Quorum)
	case "objects/dir":
		p.Objects, err = dir.New(cfg.Data)
	case "objects/s3":
		p.Objects, err = s3.New(cfg.S3)
	case "auth/oidc":
		p.Auth, err = openOIDC(cfg.OIDC)
	case "partitioner/jump":
		p.Partitioner = jump.New()
	default:
		s, ok := declarative.New(p.Name)
		if !ok || p.Kind != sdk.KindPartitioner {
			return errors.New("no such plugin is shipped")
		}
		p.Partitioner = s
	}
	return err
}
