package web

import (
	"net/http"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// LogIn returns the client of a request, by its password, its bearer token or its certificate.
func LogIn(svc *service.Service, r *http.Request) (*service.Client, *errcode.Error) {
	var p access.Proof
	p.User, p.Password, _ = r.BasicAuth()
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		p.Token = token
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		p.Certificate = r.TLS.VerifiedChains[0][0]
	}
	as, err := svc.Gate().LogIn(r.Context(), r.RemoteAddr, p)
	if err != nil {
		return nil, err
	}
	client := svc.NewClient(as.User, nil)
	client.SetAddress(r.RemoteAddr)
	return client, nil
}

// Refuse answers a request with an error.
func Refuse(w http.ResponseWriter, err *errcode.Error) {
	if err.Code == errcode.NotAuthenticated {
		w.Header().Set("WWW-Authenticate", `Basic realm="Trunkline", charset="UTF-8"`)
		err = errcode.New(err.Code, err.What, "send a user and its password, or a bearer token")
	}
	row, _ := errcode.Lookup(err.Code)
	http.Error(w, err.Error(), row.HTTP)
}
