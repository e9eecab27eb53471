defmodule MyApp.Shop.Writes do
  use MyApp.Calls
  import Ecto.Changeset
  alias MyApp.Repo
  alias MyApp.Shop.{Coupon, Item, Label, Maker, Note, Total}

  @tea {:load, Item, 1}
  @attrs [[%{"name" => "pot"}], [%{"name" => "tea"}], [%{"name" => nil}]]
  @updates [[@tea, %{"stock" => nil}], [@tea, %{"name" => nil}]]

  def blank, do: %Item{}
  def named, do: %Item{name: "pot", stock: 1, tags: ["a"], state: :live}
  def blank_note, do: %Note{kind: "plain"}
  def blanks, do: [%Maker{}, Repo.get!(Maker, 1)]
  def blank_id, do: %Item{}.id
  def with_maker, do: %Item{name: "pot", maker: %Maker{}}
  def with_labels, do: %Item{name: "pot", labels: [%Label{}]}
  def from_fields, do: struct(Item, name: "pot")
  def associated, do: Ecto.build_assoc(Repo.get!(Maker, 1), :items)
  @calls [[{:load, Maker, 1}, %{"name" => "pot"}], [{:load, Maker, 1}, %{}]]
  def create_for(%Maker{} = maker, attrs), do: maker |> Ecto.build_assoc(:items) |> Item.changeset(attrs) |> Repo.insert()
  @calls [[{:load, Maker, 1}, %{"name" => "pot"}]]
  def create_for_any(owner, attrs), do: owner |> Ecto.build_assoc(:items) |> Item.changeset(attrs) |> Repo.insert()
  def associated_with, do: Ecto.build_assoc(Repo.get!(Maker, 1), :items, stock: "many")
  def matched, do: %Item{} = struct(Item)
  def total, do: %Total{count: 1, label: "one"}
  def blank_total, do: %Total{}
  @calls [[1], ["many"]]
  def total_of(count), do: %Total{count: count, label: "some"}

  @calls [[@tea]]
  def same(%Item{} = item), do: item
  @calls [[@tea]]
  def without_id(%Item{} = item), do: %{item | id: nil}
  @calls [[@tea]]
  def other_state(%Item{} = item), do: %Item{item | state: :draft}
  @calls [[@tea]]
  def foreign_state(%Item{} = item), do: %{item | state: :sold}
  @calls [[@tea]]
  def other_tags(%Item{} = item), do: %{item | tags: [1]}
  @calls [[@tea]]
  def other_time(%Item{} = item), do: %{item | inserted_at: Date.utc_today()}
  @calls [[@tea]]
  def touched(%Item{} = item), do: %{item | updated_at: DateTime.utc_now()}
  @calls [[@tea]]
  def raw_name(%Item{} = item), do: %{item | name: :crypto.hash(:md5, item.name)}
  @calls [[@tea, 1], [@tea, "many"]]
  def any_stock(%Item{} = item, stock), do: %{item | stock: stock}
  @calls [[@tea, 1]]
  def integer_stock(%Item{} = item, stock) when is_integer(stock), do: %{item | stock: stock}
  @calls [[@tea]]
  def put(%Item{} = item), do: Map.put(item, :stock, "many")
  @calls [[@tea]]
  def dropped(%Item{} = item), do: Map.delete(item, :id)

  @calls @attrs
  def validate(attrs), do: %Item{} |> Item.changeset(attrs) |> apply_action(:insert)
  @calls [[%{"name" => "pot"}]]
  def validate!(attrs), do: %Item{} |> Item.changeset(attrs) |> apply_action!(:insert)
  @calls @attrs
  def preview(attrs), do: %Item{} |> Item.changeset(attrs) |> apply_changes()
  @calls @updates
  def preview_update(%Item{} = item, attrs), do: item |> Item.changeset(attrs) |> apply_changes()
  @calls [[@tea]]
  def preview_put(%Item{} = item), do: item |> change() |> put_change(:stock, "many") |> apply_changes()
  @calls [[@tea]]
  def preview_keyword(%Item{} = item), do: item |> change(stock: "many") |> apply_changes()
  @calls [[@tea]]
  def preview_map(%Item{} = item), do: item |> change(%{id: nil}) |> apply_changes()
  @calls [[@tea, %{stock: "many"}]]
  def preview_any(%Item{} = item, changes), do: item |> change(changes) |> apply_changes()
  @calls [[@tea]]
  def preview_update_change(%Item{} = item), do: item |> change(stock: 1) |> update_change(:stock, &"#{&1}") |> apply_changes()
  @calls [[@tea]]
  def preview_field(%Item{} = item), do: (item |> change(stock: "many") |> apply_changes()).stock
  @calls [[@tea, %{"labels" => [%{"text" => "new"}]}]]
  def preview_embed(%Item{} = item, attrs), do: item |> cast(attrs, []) |> cast_embed(:labels) |> apply_changes()
  @calls [[@tea]]
  def preview_assoc(%Item{} = item), do: item |> Repo.preload(:maker) |> Map.replace!(:maker, nil) |> change() |> put_assoc(:maker, %Maker{}) |> apply_changes()
  @calls [[%{"n" => "1"}], [%{"n" => "x"}]]
  def schemaless(attrs), do: {%{}, %{n: :integer}} |> cast(attrs, [:n]) |> apply_action(:insert)
  @calls @attrs
  def changeset(attrs), do: Item.changeset(%Item{}, attrs)
  @calls @attrs
  def data(attrs), do: Item.changeset(%Item{}, attrs).data

  @calls @attrs
  def create(attrs), do: %Item{} |> Item.changeset(attrs) |> Repo.insert()
  @calls [[%{"name" => "pot"}]]
  def create!(attrs), do: %Item{} |> Item.changeset(attrs) |> Repo.insert!()
  def create_struct, do: Repo.insert!(%Item{name: "pot", labels: [%Label{text: "new"}]})
  def create_with_default, do: Repo.insert!(%Note{})
  def create_with_code, do: Repo.insert!(%Maker{code: "code_1"})
  def create_with_virtual, do: Repo.insert!(%Item{name: "pot", rank: 1..2 |> Enum.at(0) |> to_string() |> Function.identity()})
  def create_with_virtual_change, do: %Item{name: "pot"} |> change(rank: "top") |> Repo.insert!()
  @calls @attrs
  def create_or_skip(attrs), do: %Item{} |> Item.changeset(attrs) |> Repo.insert(on_conflict: :nothing)
  @calls [[[]], [[on_conflict: :nothing]]]
  def create_with(opts), do: Repo.insert!(%Item{name: if(opts == [], do: "pot", else: "tea")}, opts)
  def create_with_database_key, do: Repo.insert!(%Coupon{})
  def create_nested_key, do: Repo.insert!(%Maker{coupons: [%Coupon{}]})
  def create_nested, do: Repo.insert!(%Maker{items: [%Item{name: "pot"}]})
  @calls [[%{}]]
  def create_cast_default(attrs), do: %Note{} |> cast(attrs, [:kind]) |> Repo.insert!()
  @calls [[%{"kind" => "memo"}]]
  def create_required(attrs), do: %Note{} |> cast(attrs, [:kind] ++ [:id]) |> validate_required(:kind) |> Repo.insert!()
  def create_undone, do: %Note{} |> change(kind: "memo") |> delete_change(:kind) |> Repo.insert!()
  @calls [[true], [false]]
  def create_in_branch(set?), do: Repo.insert!(if(set?, do: change(%Note{}, kind: "memo"), else: change(%Note{})))
  def create_stale, do: Repo.insert!(%Item{name: "pot"}, allow_stale: true)
  def create_with_nil_item, do: Repo.insert!(%Item{name: "pot", tags: ["a", nil]})
  def embed_without_id do
    Repo.query!(~s(UPDATE items SET labels = '[{"text": "old"}]'))
    Repo.get!(Item, 1)
  end
  @calls [[@tea]]
  def clear_timestamp(%Item{} = item), do: item |> change(inserted_at: nil) |> Repo.update!()
  @calls [[@tea]]
  def preview_replaced(%Item{} = item), do: apply_changes(%{change(item) | changes: %{stock: "many"}})
  @calls [[@tea]]
  def delete_changed(%Item{} = item), do: item |> change(stock: "many") |> Repo.delete!()
  def create_returning, do: Repo.insert!(%Item{name: "pot"}, returning: true)
  def upsert, do: Repo.insert!(%Item{name: "tea"}, on_conflict: [inc: [stock: 1]], conflict_target: :name)
  @calls @updates
  def update(%Item{} = item, attrs), do: item |> Item.changeset(attrs) |> Repo.update()
  @calls [[1]]
  def update_by_id(id), do: %Item{id: id} |> change(stock: 1) |> Repo.update!()
  @calls [[@tea]]
  def update_altered(%Item{} = item), do: %{item | price: 1} |> change(stock: 1) |> Repo.update!()
  @calls [[1], [9]]
  def save(id), do: (Repo.get(Item, id) || %Item{}) |> change(name: "pot") |> Repo.insert_or_update!()
  @calls [[@tea]]
  def delete(%Item{} = item), do: Repo.delete(item)
  @calls [[1]]
  def delete_by_id(id), do: Repo.delete!(%Item{id: id})
  @calls [[@tea]]
  def reload(%Item{} = item), do: Repo.reload(item)

  @calls [[1], [9]]
  def locked(id), do: Repo.transaction(fn -> Repo.get(Item, id) || Repo.rollback(:missing) end)
  @calls @attrs
  def transact(attrs), do: Repo.transact(fn -> create(attrs) end)
  @calls @attrs
  def multi(attrs), do: Ecto.Multi.new() |> Ecto.Multi.insert(:item, changeset(attrs)) |> Repo.transaction()
  @calls @attrs
  def create_id(attrs), do: with({:ok, item} <- create(attrs), do: {:ok, item.id})
  @calls @attrs
  def create_or_reason(attrs), do: with({:ok, item} <- create(attrs), do: item, else: ({:error, _} -> :invalid))
  @calls @attrs
  def created?(attrs), do: match?({:ok, _}, create(attrs))
end
