package authrpc

import (
	"cmp"
	"context"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	authpb "github.com/trunkline-mq/trunkline/protocol/pluginpb/auth/v1"
)

// Register serves impl, which may also be an auth.Redeemer and an auth.Exchanger.
func Register(s grpc.ServiceRegistrar, impl auth.Authenticator) {
	authpb.RegisterAuthServer(s, server{impl: impl})
}

type server struct {
	authpb.UnimplementedAuthServer
	impl auth.Authenticator
}

func (s server) Authenticate(ctx context.Context, req *authpb.Credentials) (*authpb.Identity, error) {
	id, err := s.impl.Authenticate(ctx, auth.Credentials{Name: req.GetName(), Secret: req.GetSecret()})
	if err != nil {
		return nil, toStatus(ctx, err, req.GetSecret())
	}
	return &authpb.Identity{
		Provider: id.Provider, Issuer: id.Issuer, Subject: id.Subject, Groups: id.Groups,
		ExpiryUnixMillis: id.Expiry.UnixMilli(), Note: redact(id.Note, req.GetSecret()),
	}, nil
}

func (s server) Providers(ctx context.Context, req *authpb.ProvidersRequest) (*authpb.ProvidersResponse, error) {
	all, err := s.impl.Providers(ctx, req.GetProbe())
	if err != nil {
		return nil, toStatus(ctx, err, "")
	}
	resp := new(authpb.ProvidersResponse)
	for _, p := range all {
		resp.Providers = append(resp.Providers, &authpb.Provider{
			Name: p.Name, Issuer: p.Issuer, Problem: rpcerror.Bounded(p.Problem), Unusable: p.Unusable, Note: rpcerror.Bounded(p.Note),
			KeysDownloadedUnixMillis: max(0, p.KeysDownloaded.UnixMilli()), Browser: encodeBrowser(p.Browser), Cli: encodeBrowser(p.CLI),
		})
	}
	return resp, nil
}

func encodeBrowser(b *auth.Browser) *authpb.Browser {
	if b == nil {
		return nil
	}
	return &authpb.Browser{
		AuthUrl: b.AuthURL, TokenUrl: b.TokenURL, ClientId: b.ClientID, Scopes: b.Scopes, UsesIdToken: b.UsesIDToken,
		HasSecret: b.HasSecret, PublicSecret: b.PublicSecret,
	}
}

func (s server) Redeem(ctx context.Context, req *authpb.Grant) (*authpb.RedeemResponse, error) {
	tokens, err := auth.Exchange(ctx, s.impl, auth.Grant{
		Provider: req.GetProvider(), Code: req.GetCode(), RedirectURL: req.GetRedirectUrl(), Verifier: req.GetVerifier(), Nonce: req.GetNonce(),
		RefreshToken: req.GetRefreshToken(),
	})
	if err != nil {
		return nil, toStatus(ctx, err, cmp.Or(req.GetRefreshToken(), req.GetCode()))
	}
	return &authpb.RedeemResponse{Secret: tokens.Secret, RefreshToken: tokens.RefreshToken}, nil
}
