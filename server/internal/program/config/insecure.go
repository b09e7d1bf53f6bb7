package config

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// The risks that the option insecure accepts.
const (
	RiskAnonymous    = "anonymous"
	RiskPlaintext    = "plaintext"
	RiskOpenMetadata = "open-metadata"
)

const insecureKey = "insecure"

func insecureKeys() []key {
	names := []string{RiskAnonymous, RiskPlaintext, RiskOpenMetadata}
	known := strings.Join(names, ", ")
	return []key{
		{insecureKey, []string{}, insecureKey, "Risks that you accept. Beyond loopback, the server needs users unless you list anonymous, and TLS unless " +
			"you list plaintext. A ZooKeeper or etcd on another machine needs credentials unless you list open-metadata. See docs/reference/security.md.",
			kind{"a list of " + known, func(c *Config, value any) error {
				all, err := list(value, "risk", "the names of the risks that you accept: "+known)
				if err != nil {
					return err
				}
				for _, name := range all {
					if !slices.Contains(names, name) {
						return fmt.Errorf("%q is not one of %s; name each risk that you accept", name, known)
					}
					c.Auth.AcceptedRisks = append(c.Auth.AcceptedRisks, name)
				}
				return nil
			}}},
	}
}

// Risk is a way in which a server is exposed to the network.
type Risk struct {
	Name string // its word in the option insecure
	What string
	Fix  string // how to remove the risk
}

// UnacceptedRisks returns the Risks that the option insecure does not list. Their Fix also says how to accept them.
func (c *Config) UnacceptedRisks(hasUsers bool) (all []Risk) {
	for _, r := range c.Risks(hasUsers) {
		if !slices.Contains(c.Auth.AcceptedRisks, r.Name) {
			r.Fix += "; or accept the risk by listing " + r.Name + " in the option insecure (--insecure, TRUNKLINE_INSECURE)"
			all = append(all, r)
		}
	}
	return all
}

// CheckRisks returns an *Error with the UnacceptedRisks, or nil.
func (c *Config) CheckRisks(hasUsers bool) error {
	var faults []string
	for _, r := range c.UnacceptedRisks(hasUsers) {
		faults = append(faults, r.What+"; "+r.Fix)
	}
	if faults == nil {
		return nil
	}
	return &Error{Faults: faults}
}

// Risks returns the risks of a server with this configuration, whether or not they are accepted. hasUsers says whether
// it has stored users.
func (c *Config) Risks(hasUsers bool) (all []Risk) {
	hasUsers = hasUsers || c.Auth.Admin != ""
	if ports := c.exposedPorts(hasUsers); ports != "" {
		switch {
		case !hasUsers:
			all = append(all, Risk{RiskAnonymous, "the server has no users, so everybody who reaches " + ports + " can read and delete everything",
				"set auth.admin and auth.admin_password_file, as in docs/guides/security.md"})
		case c.Auth.AnonymousUser != "":
			all = append(all, Risk{RiskAnonymous, "auth.anonymous_user is set, so everybody who reaches " + ports + " acts as user " + c.Auth.AnonymousUser,
				"remove that option when all clients log in"})
		}
		switch {
		case c.TLS.CertFile == "":
			all = append(all, Risk{RiskPlaintext, "the server has no TLS, so passwords, tokens and records reach " + ports + " unencrypted",
				"set tls.cert_file and tls.key_file, as in docs/guides/tls.md"})
		case c.TLS.AllowPlain:
			all = append(all, Risk{RiskPlaintext, "tls.allow_plain is on, so passwords, tokens and records can reach " + ports + " unencrypted",
				"remove that option when all clients and brokers use TLS"})
		}
	}
	if open, isRemote := c.OpenStore(); isRemote {
		all = append(all, open)
	}
	return all
}

// exposedPorts names the listeners beyond loopback that give access to records or take logins. It returns "" if there are none.
func (c *Config) exposedPorts(hasUsers bool) string {
	var ports []string
	add := func(key string, addresses ...string) {
		for _, address := range addresses {
			if address != "" && isRemote(address) {
				ports = append(ports, fmt.Sprintf("%s (%s)", address, key))
			}
		}
	}
	add("listen", c.Listen)
	add(kafkaListenKey, c.Kafka.Listen...)
	add(webSocketListenKey, c.WebSocket.Listen)
	servesOnlyMonitoring := !hasUsers && c.Auth.OpenHTTP == "false"
	if !servesOnlyMonitoring {
		add("http", c.HTTP)
	}
	return strings.Join(ports, " or ")
}

// OpenStore describes a ZooKeeper or etcd that the broker uses without credentials, so that others can too, and reports
// whether one of its servers is beyond loopback. It returns zero values for every other metadata store.
func (c *Config) OpenStore() (_ Risk, isBeyondLoopback bool) {
	open := func(name string, servers []string, fix string) (Risk, bool) {
		what := "the metadata in " + name + " can be changed by everybody who reaches it, including users, permissions and leaders"
		return Risk{RiskOpenMetadata, what, fix + ", as in docs/reference/security.md"}, slices.ContainsFunc(servers, isRemote)
	}
	switch z, e := c.Zookeeper, c.Etcd; {
	case len(z.Servers) > 0 && z.Digest == "" && z.DigestFile == "":
		return open("ZooKeeper", z.Servers, "set zookeeper.digest on all brokers")
	case len(e.Servers) > 0 && e.User == "" && e.CertFile == "":
		return open("etcd", e.Servers, "turn etcd's authentication on, and set etcd.user or etcd.cert_file")
	}
	return Risk{}, false
}

// isRemote reports whether a valid HOST:PORT is not a loopback address. Every name but localhost counts as remote,
// because it may resolve to another address later.
func isRemote(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, _ := netip.ParseAddr(host)
	return !strings.EqualFold(host, "localhost") && !ip.IsLoopback()
}
