package keyfilter

import (
	"bytes"
	"slices"
)

// node is a node of a radix tree of filter texts. Every node but the root has a label, and either subscribers or at
// least two children.
type node[T comparable] struct {
	label       string
	subscribers []T
	places      map[T]int // the indexes in subscribers; nil until there are more than maxUnindexed
	edges       []byte    // the first byte of each child's label
	children    []*node[T]
}

// maxUnindexed bounds the subscribers that are searched one by one. A whole fleet may have the same filter.
const maxUnindexed = 16

// find returns the index of a subscriber, or -1.
func (n *node[T]) find(subscriber T) int {
	if n.places == nil {
		return slices.Index(n.subscribers, subscriber)
	}
	if i, ok := n.places[subscriber]; ok {
		return i
	}
	return -1
}

func (n *node[T]) subscribe(subscriber T) {
	if n.find(subscriber) >= 0 {
		return
	}
	if n.subscribers = append(n.subscribers, subscriber); n.places == nil && len(n.subscribers) > maxUnindexed {
		n.places = map[T]int{}
	}
	for i := len(n.places); n.places != nil && i < len(n.subscribers); i++ {
		n.places[n.subscribers[i]] = i
	}
}

func (n *node[T]) unsubscribe(subscriber T) {
	i, last := n.find(subscriber), len(n.subscribers)-1
	if i < 0 {
		return
	}
	if n.subscribers[i] = n.subscribers[last]; n.places != nil {
		n.places[n.subscribers[i]] = i
		delete(n.places, subscriber)
	}
	if n.subscribers = slices.Delete(n.subscribers, last, last+1); last == 0 {
		n.subscribers, n.places = nil, nil
	}
}

// common returns the length of the longest common prefix.
func common(label string, text []byte) int {
	i := 0
	for i < len(label) && i < len(text) && label[i] == text[i] {
		i++
	}
	return i
}

func (n *node[T]) child(first byte) *node[T] {
	if i := bytes.IndexByte(n.edges, first); i >= 0 {
		return n.children[i]
	}
	return nil
}

func (n *node[T]) add(text []byte, subscriber T) {
	for len(text) > 0 {
		c := n.child(text[0])
		if c == nil {
			c = &node[T]{label: string(text)}
			n.edges, n.children = append(n.edges, text[0]), append(n.children, c)
		}
		shared := common(c.label, text)
		if shared < len(c.label) {
			lower := *c
			lower.label = c.label[shared:]
			// The label is copied, so that it does not keep the whole text of a removed filter in memory.
			*c = node[T]{label: string(text[:shared]), edges: []byte{lower.label[0]}, children: []*node[T]{&lower}}
		}
		n, text = c, text[shared:]
	}
	n.subscribe(subscriber)
}

// remove takes the text that follows the node's label.
func (n *node[T]) remove(text []byte, subscriber T) {
	if len(text) == 0 {
		n.unsubscribe(subscriber)
		return
	}
	c := n.child(text[0])
	if c == nil || common(c.label, text) < len(c.label) {
		return
	}
	c.remove(text[len(c.label):], subscriber)
	switch {
	case len(c.subscribers) > 0:
	case len(c.children) == 0:
		i := bytes.IndexByte(n.edges, text[0])
		n.edges, n.children = slices.Delete(n.edges, i, i+1), slices.Delete(n.children, i, i+1)
	case len(c.children) == 1:
		label := c.label + c.children[0].label
		*c = *c.children[0]
		c.label = label
	}
}

// visitPrefixes visits the subscribers of every prefix of the text that follows the node's label.
func (n *node[T]) visitPrefixes(text []byte, visit func(T)) {
	for {
		for _, s := range n.subscribers {
			visit(s)
		}
		if len(text) == 0 {
			return
		}
		if n = n.child(text[0]); n == nil || common(n.label, text) < len(n.label) {
			return
		}
		text = text[len(n.label):]
	}
}

// position is a place in a tree, after some bytes of a node's label. The zero value means that no filter leads there.
type position[T comparable] struct {
	node   *node[T]
	passed int
}

func (n *node[T]) start() position[T] { return position[T]{node: n} }

func (p position[T]) step(c byte) position[T] {
	switch {
	case p.node == nil:
	case p.passed == len(p.node.label):
		return position[T]{p.node.child(c), 1}
	case p.node.label[p.passed] == c:
		return position[T]{p.node, p.passed + 1}
	}
	return position[T]{}
}

func (p position[T]) skip(text []byte) position[T] {
	for i := 0; i < len(text) && p.node != nil; i++ {
		p = p.step(text[i])
	}
	return p
}

// visit visits the subscribers of the filter that ends here.
func (p position[T]) visit(visit func(T)) {
	if p.node != nil && p.passed == len(p.node.label) {
		for _, s := range p.node.subscribers {
			visit(s)
		}
	}
}
