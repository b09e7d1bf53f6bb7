package link

import (
	"encoding/json"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// Known holds the addresses of a cluster's running brokers, as servers have reported them. It is safe for concurrent
// use.
type Known struct {
	newest atomic.Pointer[known]
	start  atomic.Int64 // index of the server that new dialers try first; it has answered after another was silent
	ids    sync.Map     // address to the id, as an int32, of the broker that has last answered there

	reached atomic.Bool // an advertised address has led to its broker
	missed  atomic.Bool // an advertised address has failed, or was silent for seedDelay

	overdue atomic.Pointer[time.Time] // the last call of NoteOverdue; nil before the first
}

type known struct {
	cluster   string
	addresses []string
}

// Set replaces the addresses. A server without a cluster reports none.
func (k *Known) Set(cluster string, addresses []string) { k.newest.Store(&known{cluster, addresses}) }

// SetBrokerAt notes the id in the INFO that an address has returned. It ignores an invalid id.
func (k *Known) SetBrokerAt(address, id string) {
	if n, err := strconv.ParseInt(id, 10, 32); err == nil {
		k.ids.Store(address, int32(n))
	}
}

// Read replaces the addresses by those in the JSON of an INFO. It ignores invalid JSON. It also ignores a broker that
// reports only itself, because that broker may be cut off from the others.
func (k *Known) Read(info []byte) {
	var in struct {
		URLs      []string `json:"connect_urls"`
		Trunkline struct {
			Cluster string `json:"cluster"`
		} `json:"trunkline"`
	}
	if json.Unmarshal(info, &in) == nil && len(in.URLs) > 1 {
		k.Set(in.Trunkline.Cluster, in.URLs)
	}
}

// servers returns the servers that a client may connect to: first those that the user has named, and then the other
// brokers of the cluster.
func (o *Options) servers() []Broker {
	var all []Broker
	for _, address := range o.Servers {
		all = append(all, Broker{Address: address})
	}
	if now := o.Known.newest.Load(); now != nil && now.cluster != "" {
		for _, address := range now.addresses {
			if !slices.Contains(o.Servers, address) {
				all = append(all, Broker{Cluster: now.cluster, ID: AnyBroker, Address: address})
			}
		}
	}
	return all
}
