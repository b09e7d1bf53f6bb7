package service

func (c *Client) MayPlace(group string) bool { return c.mayPlace(group) }
