package config

import (
	"fmt"
	"time"
)

// Etcd holds the address of etcd, the keys used there, and the credentials.
type Etcd struct {
	Servers       []string // HOST:PORT each
	Prefix        string
	CompactAfter  time.Duration // 0: never
	OperationsMax int

	User, Password            string
	PasswordFile              string // ReadLogins sets Password from it
	CAFile, CertFile, KeyFile string // absolute or empty
	Key                       string // PEM in place of KeyFile
}

// The two names of the session timeout, and its default.
const (
	sessionKey          = "cluster.session"
	zookeeperSessionKey = "zookeeper.session"
	sessionDefault      = 6 * time.Second
)

func zookeeperKeys() []key {
	return []key{
		{"zookeeper.servers", []string{}, "zookeeper",
			"Servers of the ZooKeeper ensemble, version 3.5 or later. At startup, the broker waits until they respond.",
			servers(func(c *Config) *[]string { return &c.Zookeeper.Servers }, "zk1:2181", "zk2:2181")},
		{"zookeeper.chroot", "/trunkline", "", "ZooKeeper path under which all metadata is stored. It is created if it does not exist.",
			chroot(func(c *Config) *string { return &c.Zookeeper.Chroot })},
		{zookeeperSessionKey, sessionDefault.String(), "", "Another name for cluster.session.",
			span(func(c *Config) *time.Duration { return &c.Zookeeper.Session }, time.Second, time.Minute)},
		{"zookeeper.digest", "", "",
			"User and password that protect the metadata in ZooKeeper. If empty, anyone who can connect may read and change the metadata.", digest()},
		{"zookeeper.digest_file", "", "", "File whose first line is zookeeper.digest.", file(func(c *Config) *string { return &c.Zookeeper.DigestFile })},
		{"zookeeper.ca_file", "", "",
			"PEM file with the CA certificates for verifying ZooKeeper. If you set this option or zookeeper.cert_file, the broker uses TLS.",
			file(func(c *Config) *string { return &c.Zookeeper.CAFile })},
		{"zookeeper.cert_file", "", "", "PEM file with the broker's certificate, for a ZooKeeper that requires one.",
			file(func(c *Config) *string { return &c.Zookeeper.CertFile })},
		{"zookeeper.key_file", "", "", "PEM file with the private key for zookeeper.cert_file.", file(func(c *Config) *string { return &c.Zookeeper.KeyFile })},
		{"zookeeper.key", "", "", "The private key itself, in place of zookeeper.key_file.", privateKey(func(c *Config) *string { return &c.Zookeeper.Key })},
	}
}

func etcdKeys() []key {
	field := func(bounds string, at func(*Etcd) *string) kind {
		return parsed(bounds, func(c *Config, s string) error { *at(&c.Etcd) = s; return nil })
	}
	return []key{
		{"etcd.servers", []string{}, "etcd", "Members of the etcd cluster, version 3.4 or later. At startup, the broker waits until they respond.",
			servers(func(c *Config) *[]string { return &c.Etcd.Servers }, "etcd1:2379", "etcd2:2379")},
		{"etcd.prefix", "/trunkline", "", "Prefix of all keys in etcd.", chroot(func(c *Config) *string { return &c.Etcd.Prefix })},
		{"etcd.compact_after", "1h", "", "Age at which the brokers compact etcd's history, including the history of other prefixes. " +
			"Use off for a shared etcd that something else compacts. Without compaction, etcd fills up.",
			compactAfter()},
		{"etcd.max_txn_ops", 128, "", "Maximum number of operations in one etcd transaction. Set it to etcd's --max-txn-ops. " +
			"Draining or removing a broker needs two operations for each broker in the cluster.",
			count(func(c *Config) *int { return &c.Etcd.OperationsMax }, 64, 1_000_000)},
		{"etcd.user", "", "", "User for an etcd with authentication.", field("a name or empty", func(e *Etcd) *string { return &e.User })},
		{"etcd.password", "", "", "Password of etcd.user.", field("a password or empty", func(e *Etcd) *string { return &e.Password })},
		{"etcd.password_file", "", "", "File whose first line is etcd.password.", file(func(c *Config) *string { return &c.Etcd.PasswordFile })},
		{"etcd.ca_file", "", "", "PEM file with the CA certificates for verifying etcd. If you set this option or etcd.cert_file, the broker uses TLS.",
			file(func(c *Config) *string { return &c.Etcd.CAFile })},
		{"etcd.cert_file", "", "", "PEM file with the broker's certificate, for an etcd that requires one.",
			file(func(c *Config) *string { return &c.Etcd.CertFile })},
		{"etcd.key_file", "", "", "PEM file with the private key for etcd.cert_file.", file(func(c *Config) *string { return &c.Etcd.KeyFile })},
		{"etcd.key", "", "", "The private key itself, in place of etcd.key_file.", privateKey(func(c *Config) *string { return &c.Etcd.Key })},
	}
}

func compactAfter() kind {
	age := span(func(c *Config) *time.Duration { return &c.Etcd.CompactAfter }, time.Second, 365*24*time.Hour)
	return parsed("off, or "+age.bounds, func(c *Config, s string) error {
		if c.Etcd.CompactAfter = 0; s == "off" || s == "false" {
			return nil
		}
		if err := age.set(c, s); err != nil {
			return fmt.Errorf("%w; or write off", err)
		}
		return nil
	})
}

// sharedStore is an included metadata plugin for clusters, with the option that lists its servers.
type sharedStore struct {
	name, key, flag string
	servers         []string
}

// applyMetadata selects the store whose servers are named, unless metadata says something else.
func (l *loader) applyMetadata(c *Config) {
	var named, chosen sharedStore
	for _, s := range []sharedStore{
		{MetadataZookeeper, "zookeeper.servers", "zookeeper", c.Zookeeper.Servers},
		{MetadataEtcd, "etcd.servers", "etcd", c.Etcd.Servers},
		{MetadataQuorum, votersKey, "voters", c.Cluster.Voters},
	} {
		if s.name == c.Metadata {
			chosen = s
		}
		if len(s.servers) == 0 {
			continue
		}
		if named.name != "" {
			l.fault("%s%s and %s%s both name servers, and a cluster has one metadata store; leave one of them out",
				named.key, l.from(named.key), s.key, l.from(s.key))
			return
		}
		named = s
	}
	isNamed := named.name != ""
	if isNamed && l.origin["metadata"] == "" {
		c.Metadata = named.name
	}
	_, isPlugin := c.Plugins.Named["metadata"][c.Metadata]
	switch {
	case isNamed && c.Metadata != named.name:
		l.fault("metadata%s is %s, and %s%s names some, which would do nothing; leave one of them out",
			l.from("metadata"), c.Metadata, named.key, l.from(named.key))
	case isNamed, c.Metadata == MetadataEmbedded:
	case chosen.name != "":
		l.fault("metadata%s is %s, and %s names none; write --%s HOST:PORT", l.from("metadata"), c.Metadata, chosen.key, chosen.flag)
	case !isPlugin:
		l.fault("metadata%s: %q is not one of %s, %s, %s, %s, and no plugins.metadata.%s is configured", l.from("metadata"), c.Metadata,
			MetadataEmbedded, MetadataZookeeper, MetadataEtcd, MetadataQuorum, clipped(c.Metadata))
	}
}

// applyEtcd checks the keys that come in pairs, and makes the names of files absolute for the plugin's process.
func (l *loader) applyEtcd(e *Etcd) {
	if len(e.Servers) == 0 {
		return
	}
	if (e.User == "") != (e.Password == "" && e.PasswordFile == "") {
		l.fault("etcd.user%s and etcd.password%s need each other; set both or neither", l.from("etcd.user"), l.from("etcd.password"))
	}
	l.applyFiles("etcd", &e.CertFile, &e.KeyFile, &e.CAFile)
}

// applySession gives both names of the session timeout one value. A variable takes precedence over the file. Within one
// source a changed value takes precedence over the default, because a file from config show has both names.
func (l *loader) applySession(c *Config) {
	rank := func(name string, value time.Duration) (rank int) {
		if l.origin[name] != "" && !l.inFile[name] {
			rank = 2
		}
		if value != sessionDefault {
			rank++
		}
		return rank
	}
	from, to := sessionKey, zookeeperSessionKey
	switch own, other := rank(from, c.Cluster.Session), rank(to, c.Zookeeper.Session); {
	case c.Cluster.Session == c.Zookeeper.Session:
		return
	case own == other:
		l.fault("%s%s and %s%s are two names of one setting, and differ; leave the second out", from, l.from(from), to, l.from(to))
		return
	case own < other:
		from, to, c.Cluster.Session = to, from, c.Zookeeper.Session
	}
	c.Zookeeper.Session, l.origin[to] = c.Cluster.Session, from
	l.values.Set(to, l.values.Get(from))
}

func (l *loader) warnOfSize(c *Config) {
	if c.Cluster.Size > 1 && c.Metadata == MetadataEmbedded {
		l.warnings = append(l.warnings, "cluster.size"+l.from("cluster.size")+
			" has no effect, because this is a standalone server; set cluster.voters, zookeeper.servers or etcd.servers")
	}
}
