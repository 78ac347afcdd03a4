"""The terminal dashboard. It reaches nodes only through `dfs_core.client` and `dfs_core.local`.

Each subject that the user sees is one package: `nodes`, `peers`, `files`, `transfers`, `local_pane` (local files next
to those of the cluster), `repair`, `space`, `logs`, `sharing` and `sync`. They all have these modules, and some more:

    state.py      the data, built from events or the client's structs; plain values and functions
    render.py     functions that turn the data into rows, lines and texts
    view.py       the tab with its tables; `nodes`, `peers`, `repair` and `space` share one, `app/nodes_view.py`
    actions.py    what key bindings and commands do: select rows, ask the user, call the client, report the result
    tasks.py      long background work, if the subject has any

The other packages are shared: `cluster` is the only one that connects to nodes, `app` joins the subjects, and `widgets`
knows nothing about dfs. The packages import each other in the order of the contract in `pyproject.toml`; only types are
imported upwards. `keymap.py` has one table for key bindings, footer and help. Every sentence takes the key of an action
from `KEY_OF` in `key_names.py`, because users can bind others.

Everything on screen must be true for a cluster of any size, or be marked as old or unknown. Cluster-wide figures come
from one report, `ClusterView.reference`.

A new action touches two files. `keymap.py` has its name, description, and key or place in the menu, and `actions.py` of
its subject has the method `do_NAME`, which selects rows, asks the user and starts the work.

- If the action does not always apply, `can_NAME` keeps it out of footer, menus and help; `label_NAME` can change its
  label. `FOOTERS` lists the keys of each footer, and `DISRUPTIVE` the actions that a menu never preselects.
- Short work is a coroutine in the same file, which calls the cluster through `bridge.source`. Longer work is in
  `tasks.py`. A task that may outlast a switch to another cluster must keep the `bridge` that it started with.
- Open dialogs with `Controller.ask`, or with `show_dialog` if they have no answer. Both discard answers for a cluster
  that is no longer on screen, and open nothing while the user is typing.
- Words by which the help should also find the action go into `app/action_search.py`.

`tests/unit/tui` drives the dashboard on a generated cluster, which `python -m tests.unit.tui.generated` shows. It
stores every screen as text in `screens/`, and every state of a row in `rows/`; `make refresh` updates them. An action
that prints a command needs a case in `printed_commands/`, which fails until every command in the source is run. A new
view or dialog needs a route in `random_input/inputs.py`.
"""
