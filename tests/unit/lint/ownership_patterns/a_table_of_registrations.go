// A lease for each name, kept in a table while it is renewed.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type plugin struct {
	etcd   *clientv3.Client
	leases map[string]*clientv3.LeaseGrantResponse
}

func (p *plugin) refresh(names []string) {
	for _, name := range names {
		lease := p.leases[name]
		if lease == nil {
			fresh, err := p.etcd.Grant(context.Background(), 30)
			if err != nil {
				continue
			}
			beats, err := p.etcd.KeepAlive(context.Background(), fresh.ID)
			if err != nil {
				continue
			}
			<-beats
			p.leases[name] = fresh
			lease = fresh
		}
		p.etcd.Put(context.Background(), name, "", clientv3.WithLease(lease.ID))
	}
}
